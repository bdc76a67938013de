// The settings of `quorumkit connect` take the place of NETWORK.
require('@nomicfoundation/hardhat-ethers')

const { ABI, IMPLEMENTATION, PROXY, SIGNER } = process.env
require('hardhat/config').task('deploy', async (_, { ethers }) => {
  const abi = JSON.parse(ABI)
  const deploy = async (code) => (await (await ethers.getContractFactory(abi, code)).deploy()).waitForDeployment()
  const implementation = await deploy(IMPLEMENTATION)
  const counter = await deploy(PROXY.replace('ADDRESS', implementation.target.slice(2)))
  const { logs } = await (await counter.add(7)).wait()
  console.log(counter.target, Number(logs[0].args.total), Number(await counter.total()))
})
module.exports = { networks: { NETWORK } }
if (SIGNER === 'node') delete module.exports.networks.mynet.accounts
