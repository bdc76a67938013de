// Sends COUNT calls from one key at once, with a library's own nonce manager and its default settings.
const { ABI, CONTRACT, COUNT, KEY, LIBRARY, URL } = process.env
const atOnce = (send) => Promise.all(Array.from({ length: Number(COUNT) }, send))

if (LIBRARY === 'ethers') {
  const { Contract, JsonRpcProvider, NonceManager, Wallet } = await import('ethers')
  const provider = new JsonRpcProvider(URL)
  const counter = new Contract(CONTRACT, ABI, new NonceManager(new Wallet(KEY, provider)))
  console.log(JSON.stringify((await atOnce(() => counter.add(1))).map((each) => each.hash)))
  provider.destroy()
} else {
  const { createWalletClient, http, nonceManager } = await import('viem')
  const { privateKeyToAccount } = await import('viem/accounts')
  const wallet = createWalletClient({ account: privateKeyToAccount(KEY, { nonceManager }), transport: http(URL) })
  const call = { chain: { id: await wallet.getChainId() }, address: CONTRACT, abi: JSON.parse(ABI), functionName: 'add', args: [1n] }
  console.log(JSON.stringify(await atOnce(() => wallet.writeContract(call))))
}
