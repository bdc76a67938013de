// SPDX-License-Identifier: MIT
pragma solidity ^0.8.0;

import {Counter} from "./Counter.sol";

interface Vm {
    function startBroadcast() external;
}

contract Deploy {
    function run() external returns (Counter counter) {
        Vm(address(uint160(uint256(keccak256("hevm cheat code"))))).startBroadcast();
        counter = new Counter();
        counter.add(7);
    }
}
