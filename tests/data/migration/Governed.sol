// SPDX-License-Identifier: MIT
pragma solidity ^0.8.20;

import {TimelockController} from "@openzeppelin/contracts/governance/TimelockController.sol";
import {ERC20, ERC20Votes} from "@openzeppelin/contracts/token/ERC20/extensions/ERC20Votes.sol";
import {EIP712} from "@openzeppelin/contracts/utils/cryptography/EIP712.sol";

contract Token is ERC20Votes {
    constructor() ERC20("Token", "T") EIP712("Token", "1") {
        _mint(msg.sender, 1000);
        _delegate(msg.sender, msg.sender);
    }
}

contract Timelock is TimelockController {
    constructor(uint256 delay, address[] memory owners) TimelockController(delay, owners, owners, address(0)) {}
}
