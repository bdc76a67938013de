// Hardhat tasks for contracts that depend on their chain id. `deploy` creates them, `sign` signs for them in advance, and
// `use` sends those signatures and upgrades a proxy.
require('@nomicfoundation/hardhat-ethers')
require('@openzeppelin/hardhat-upgrades')
const fs = require('fs')
const { TASK_COMPILE_SOLIDITY_GET_SOLC_BUILD } = require('hardhat/builtin-tasks/task-names')

const SAFE = '@safe-global/safe-contracts/build/artifacts/contracts'
const artifacts = {
  factory: require('@uniswap/v2-core/build/UniswapV2Factory.json'),
  pair: require('@uniswap/v2-core/build/UniswapV2Pair.json'),
  safe: require(`${SAFE}/Safe.sol/Safe.json`),
  safeProxy: require(`${SAFE}/proxies/SafeProxy.sol/SafeProxy.json`),
}
const fields = (text) => text.split(',').map((each) => ({ type: each.split(' ')[0], name: each.split(' ')[1] }))
const Permit = fields('address owner,address spender,uint256 value,uint256 nonce,uint256 deadline')
const SafeTx = fields('address to,uint256 value,bytes data,uint8 operation,uint256 safeTxGas,uint256 baseGas,' +
  'uint256 gasPrice,address gasToken,address refundReceiver,uint256 nonce')
const read = (name) => JSON.parse(fs.readFileSync(name))
const mined = async (sending) => (await sending).wait()

subtask(TASK_COMPILE_SOLIDITY_GET_SOLC_BUILD, async () => ({
  compilerPath: require.resolve('solc/soljson.js'), isSolcJs: true, version: '0.8.30', longVersion: '0.8.30',
}))

task('deploy', async (_, { ethers, upgrades, run }) => {
  await run('compile')
  const [owner] = await ethers.getSigners()
  const deploy = async ({ abi, bytecode }, ...values) =>
    (await new ethers.ContractFactory(abi, bytecode, owner).deploy(...values)).waitForDeployment()
  const token = await (await ethers.deployContract('Token')).waitForDeployment()
  const factory = await deploy(artifacts.factory, owner)
  await mined(factory.createPair(token, factory))
  const singleton = await deploy(artifacts.safe)
  const safe = singleton.attach((await deploy(artifacts.safeProxy, singleton)).target)
  const none = ethers.ZeroAddress
  await mined(safe.setup([owner], 1, none, '0x', none, none, 0, none))
  const proxy = await (await upgrades.deployProxy(await ethers.getContractFactory('First'))).waitForDeployment()
  const pair = await factory.getPair(token, factory)
  fs.writeFileSync('deployed.json', JSON.stringify({ token: token.target, pair, safe: safe.target, proxy: proxy.target }))
})

async function contracts(ethers) {
  const at = read('deployed.json')
  return {
    token: await ethers.getContractAt('Token', at.token),
    pair: await ethers.getContractAt(artifacts.pair.abi, at.pair),
    safe: await ethers.getContractAt(artifacts.safe.abi, at.safe),
    proxy: at.proxy,
  }
}

task('sign', async (_, { ethers }) => {
  const [[owner], { chainId }] = await Promise.all([ethers.getSigners(), ethers.provider.getNetwork()])
  const { token, pair, safe } = await contracts(ethers)
  const permit = async (contract) => owner.signTypedData(
    { name: await contract.name(), version: '1', chainId, verifyingContract: contract.target }, { Permit },
    { owner: owner.address, spender: safe.target, value: 1, nonce: await contract.nonces(owner), deadline: 2 ** 40 })
  const none = ethers.ZeroAddress
  const transaction = {
    to: owner.address, value: 0, data: '0x', operation: 0, safeTxGas: 0, baseGas: 0, gasPrice: 0, gasToken: none,
    refundReceiver: none,
  }
  const signature = await owner.signTypedData(
    { chainId, verifyingContract: safe.target }, { SafeTx }, { ...transaction, nonce: await safe.nonce() })
  fs.writeFileSync('signed.json', JSON.stringify({
    token: await permit(token), pair: await permit(pair), safe: [...Object.values(transaction), signature],
  }))
})

task('use', async (_, { ethers, upgrades }) => {
  const [owner] = await ethers.getSigners()
  const [{ token, pair, safe, proxy }, signed] = [await contracts(ethers), read('signed.json')]
  for (const [contract, signature] of [[token, signed.token], [pair, signed.pair]]) {
    const { v, r, s } = ethers.Signature.from(signature)
    await mined(contract.permit(owner, safe, 1, 2 ** 40, v, r, s))
  }
  await mined(safe.execTransaction(...signed.safe))
  const upgraded = await upgrades.upgradeProxy(proxy, await ethers.getContractFactory('Second'))
  await upgraded.deployTransaction.wait()
  console.log(`${await token.nonces(owner)} ${await pair.nonces(owner)} ${await safe.nonce()} ${await upgraded.version()}`)
})

module.exports = { solidity: { version: '0.8.30', settings: { evmVersion: 'cancun' } }, networks: { NETWORK } }
