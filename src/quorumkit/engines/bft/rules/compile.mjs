// Creates Rules.json (ABI and creation code) from Rules.sol:
//   npx --yes --package solc@0.8.37 -- node compile.mjs
// The contract's address depends on its code, so the code must never change. It has no hash of the source, so comments may.
import { createRequire } from "node:module";
import { readFileSync, writeFileSync } from "node:fs";
import { delimiter, dirname, join } from "node:path";

// npx puts the package's .bin folder on PATH; the package is next to it.
const bin = process.env.PATH.split(delimiter).find((folder) => folder.endsWith(join("node_modules", ".bin")));
const solc = createRequire(join(dirname(bin), "solc", "index.js"))("solc");
const here = import.meta.dirname;
const settings = { evmVersion: "cancun", optimizer: { enabled: true, runs: 200 }, metadata: { appendCBOR: false } };
const input = {
  language: "Solidity",
  sources: { "Rules.sol": { content: readFileSync(join(here, "Rules.sol"), "utf8") } },
  settings: { ...settings, outputSelection: { "*": { Rules: ["abi", "evm.bytecode.object"] } } },
};
const output = JSON.parse(solc.compile(JSON.stringify(input)));
for (const problem of output.errors ?? []) console.error(problem.formattedMessage);
if (output.errors?.some((problem) => problem.severity === "error")) process.exit(1);
const { abi, evm } = output.contracts["Rules.sol"].Rules;
const artifact = { contract: "Rules", compiler: solc.version(), settings, abi, bytecode: "0x" + evm.bytecode.object };
writeFileSync(join(here, "Rules.json"), JSON.stringify(artifact, null, 2) + "\n");
