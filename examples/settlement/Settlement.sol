// SPDX-License-Identifier: MIT
pragma solidity ^0.8.28;

/// Public cash. A payment also decides a trade in a private contract.
contract Cash {
    mapping(address => uint256) public balanceOf;
    mapping(bytes32 => bool) public isPaid;

    constructor(uint256 supply) {
        balanceOf[msg.sender] = supply;
    }

    /// Covers all public terms of a trade, so that no other payment can settle it.
    function idOf(bytes32 trade, address buyer, address seller, uint256 price, uint256 deadline)
        public
        pure
        returns (bytes32)
    {
        return keccak256(abi.encode(trade, buyer, seller, price, deadline));
    }

    function pay(bytes32 trade, address seller, uint256 price, uint256 deadline) external {
        bytes32 payment = idOf(trade, msg.sender, seller, price, deadline);
        require(block.timestamp <= deadline, "the trade has expired");
        require(!isPaid[payment], "the trade is paid already");
        isPaid[payment] = true;
        balanceOf[msg.sender] -= price;
        balanceOf[seller] += price;
    }
}

/// A private bond. Locked bonds are the buyer's once it has paid, and the seller's again after the deadline.
contract Bond {
    struct Lock {
        address seller;
        address buyer;
        uint256 amount;
        uint256 deadline;
    }

    Cash public immutable cash;
    mapping(bytes32 => Lock) public locks; // by payment
    bytes32[] private open;
    mapping(address => uint256) private free;

    constructor(Cash cash_, uint256 supply) {
        cash = cash_;
        free[msg.sender] = supply;
    }

    function balanceOf(address holder) external view returns (uint256 balance) {
        balance = free[holder];
        for (uint256 i; i < open.length; i++) {
            if (ownerOf(open[i]) == holder) balance += locks[open[i]].amount;
        }
    }

    function transfer(address to, uint256 amount) external {
        take(amount);
        free[to] += amount;
    }

    function lock(bytes32 trade, address buyer, uint256 amount, uint256 price, uint256 deadline) external {
        bytes32 payment = cash.idOf(trade, buyer, msg.sender, price, deadline);
        require(locks[payment].seller == address(0), "the trade exists already");
        take(amount);
        locks[payment] = Lock(msg.sender, buyer, amount, deadline);
        open.push(payment);
    }

    /// Returns zero while the trade is undecided.
    function ownerOf(bytes32 payment) private view returns (address) {
        if (cash.isPaid(payment)) return locks[payment].buyer;
        return block.timestamp > locks[payment].deadline ? locks[payment].seller : address(0);
    }

    /// Frees the bonds of all decided trades, and takes some of the caller's.
    function take(uint256 amount) private {
        for (uint256 i = open.length; i > 0; i--) {
            address owner = ownerOf(open[i - 1]);
            if (owner == address(0)) continue;
            free[owner] += locks[open[i - 1]].amount;
            open[i - 1] = open[open.length - 1];
            open.pop();
        }
        require(free[msg.sender] >= amount, "too few bonds");
        free[msg.sender] -= amount;
    }
}
