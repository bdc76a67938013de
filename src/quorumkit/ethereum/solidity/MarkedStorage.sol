// SPDX-License-Identifier: MIT
pragma solidity ^0.8.20;

import {Storage} from "Storage.sol";

/// The private contract of `quorumkit verify`. `quorumkit private list` recognises it by the mark in slot 1.
contract MarkedStorage is Storage {
    bytes32 private mark = "quorumkit verify";

    constructor(uint256 initial) Storage(initial) {}
}
