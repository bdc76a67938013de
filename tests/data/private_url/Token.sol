// SPDX-License-Identifier: MIT
pragma solidity ^0.8.24;

import {ERC20, ERC20Permit} from "@openzeppelin/contracts/token/ERC20/extensions/ERC20Permit.sol";

contract Token is ERC20Permit {
    constructor() ERC20("Token", "T") ERC20Permit("Token") {}
}

contract First {
    uint256 public value;
}

contract Second is First {
    function version() external pure returns (string memory) {
        return "upgraded";
    }
}
