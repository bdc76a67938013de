// Makes a JSON file (ABI, creation bytecode, function selectors) for each contract in this folder:
//   npx --yes --package solc@0.8.28 -- node compile.mjs
// `istanbul` is the newest instruction set that the chains of all engines support from block 0.
import { createRequire } from "node:module";
import { readFileSync, writeFileSync } from "node:fs";
import { delimiter, dirname, join } from "node:path";

// npx puts the package's .bin folder on PATH; the package is next to it.
const bin = process.env.PATH.split(delimiter).find((folder) => folder.endsWith(join("node_modules", ".bin")));
const solc = createRequire(join(dirname(bin), "solc", "index.js"))("solc");
const here = import.meta.dirname;
const contracts = ["Storage", "MarkedStorage", "Token"];
const input = {
  language: "Solidity",
  sources: Object.fromEntries(
    contracts.map((name) => [`${name}.sol`, { content: readFileSync(join(here, `${name}.sol`), "utf8") }]),
  ),
  settings: {
    evmVersion: "istanbul",
    optimizer: { enabled: true, runs: 200 },
    metadata: { bytecodeHash: "none" },
    outputSelection: { "*": { "*": ["abi", "evm.bytecode.object", "evm.methodIdentifiers"] } },
  },
};
const output = JSON.parse(solc.compile(JSON.stringify(input)));
for (const problem of output.errors ?? []) console.error(problem.formattedMessage);
if (output.errors?.some((problem) => problem.severity === "error")) process.exit(1);
for (const contract of contracts) {
  const { abi, evm } = output.contracts[`${contract}.sol`][contract];
  const artifact = {
    contract,
    compiler: solc.version(),
    evmVersion: input.settings.evmVersion,
    abi,
    bytecode: "0x" + evm.bytecode.object,
    selectors: Object.fromEntries(Object.entries(evm.methodIdentifiers).map(([name, hash]) => [name, "0x" + hash])),
  };
  writeFileSync(join(here, `${contract}.json`), JSON.stringify(artifact, null, 2) + "\n");
}
