// SPDX-License-Identifier: MIT
pragma solidity ^0.8.28;

interface IValidators {
    struct Validator {
        address account;
        bytes32 key;
    }

    function validators() external view returns (Validator[] memory);
    function keyOf(address account) external view returns (bytes32);
}

/// The rules of a network that can change: parameters, and the roles of accounts.
///
/// Validators vote on parameters and on admins. A vote takes effect in the transaction in which more than half of the
/// current validators agree. Admins grant and revoke the other roles. The contract has no owner and cannot be replaced.
contract Rules {
    uint8 public constant SEND = 1;
    /// Includes SEND.
    uint8 public constant DEPLOY = 2;
    uint8 public constant ADMIN = 4;
    /// Set in the result of `effectiveRoles` for a validator, which can always vote.
    uint8 public constant VALIDATOR = 8;
    /// The parameter that is 1 while consensus enforces the roles, and otherwise 0.
    bytes32 public constant PERMISSIONS = "permissions";
    /// The first bytes of the name of a vote on an admin. The account follows; the value is 1 to add it, 0 to remove it.
    bytes12 public constant ADMIN_PREFIX = "admin";
    uint256 public constant VOTE_DURATION = 7 days;
    uint256 public constant MAX_VOTES_EACH = 16;

    IValidators private constant VALIDATORS = IValidators(address(0x1000));

    struct Vote {
        address voter;
        bytes32 name;
        uint256 value;
        uint256 until;
    }

    struct Ballot {
        bytes32 name;
        uint256 value;
        uint64 until;
        /// The number of changes of this name when the ballot was cast. A later change voids the ballot.
        uint64 round;
    }

    // quorumkit-rpc reads these two mappings from storage: slots 0 and 1.
    mapping(address account => uint8) public rolesOf;
    mapping(bytes32 name => uint256) public parameter;

    /// The accounts with a role, and the position of each account, counted from 1.
    address[] private holders;
    mapping(address account => uint256) private positions;
    uint256 public adminCount;
    bytes32[] private names;
    mapping(bytes32 name => uint64) private rounds;
    mapping(address voter => Ballot[]) private ballots;

    event Voted(address indexed voter, bytes32 indexed name, uint256 value);
    event Changed(bytes32 indexed name, uint256 value);
    event RolesChanged(address indexed account, uint8 roles);

    error NotAValidator();
    error NotAnAdmin();
    error InvalidValue();
    error LastAdmin();
    error TooManyVotes();

    /// Votes to set a parameter, or to add or remove an admin. Replaces the sender's earlier vote on that name.
    function vote(bytes32 name, uint256 value) external {
        bool isAdminVote = bytes12(name) == ADMIN_PREFIX;
        if (name == PERMISSIONS && value != 0 || isAdminVote && value > 1) revert InvalidValue();
        if (!isAdminVote) {
            if (cast(name, value)) set(name, value);
            return;
        }
        address account = address(uint160(uint256(name)));
        uint8 roles = rolesOf[account];
        if (value == 0 && roles & ADMIN != 0 && adminCount == 1) revert LastAdmin();
        if (cast(name, value)) {
            rounds[name]++;
            setRoles(account, value == 1 ? roles | ADMIN : roles & ~ADMIN);
        }
    }

    /// Votes to enforce the roles, after `admins` have become admins and `accounts` have got SEND and DEPLOY. Votes
    /// agree if they have the same lists, in the same order.
    function voteToEnable(address[] calldata admins, address[] calldata accounts) external {
        if (admins.length == 0 && adminCount == 0) revert LastAdmin();
        if (!cast(PERMISSIONS, uint256(keccak256(abi.encode(admins, accounts))))) return;
        for (uint256 i = 0; i < admins.length; i++) setRoles(admins[i], rolesOf[admins[i]] | ADMIN);
        for (uint256 i = 0; i < accounts.length; i++) setRoles(accounts[i], rolesOf[accounts[i]] | SEND | DEPLOY);
        set(PERMISSIONS, 1);
    }

    /// Gives accounts the roles SEND, DEPLOY or both.
    function grant(address[] calldata accounts, uint8 roles) external {
        requireAdmin(roles);
        for (uint256 i = 0; i < accounts.length; i++) setRoles(accounts[i], rolesOf[accounts[i]] | roles);
    }

    /// Takes the roles SEND, DEPLOY or both from accounts.
    function revoke(address[] calldata accounts, uint8 roles) external {
        requireAdmin(roles);
        for (uint256 i = 0; i < accounts.length; i++) setRoles(accounts[i], rolesOf[accounts[i]] & ~roles);
    }

    /// Returns one byte of roles for each account, or no bytes if the roles are not enforced. Consensus calls this.
    function effectiveRoles(address[] calldata accounts) external view returns (bytes memory roles) {
        if (parameter[PERMISSIONS] == 0) return roles;
        roles = new bytes(accounts.length);
        for (uint256 i = 0; i < accounts.length; i++) {
            roles[i] = bytes1(rolesOf[accounts[i]] | (VALIDATORS.keyOf(accounts[i]) == 0 ? 0 : VALIDATOR));
        }
    }

    /// Returns up to `count` accounts with roles, from position `start` on. Each word is `account << 8 | roles`.
    function roleHolders(uint256 start, uint256 count) external view returns (uint256[] memory list) {
        uint256 left = start < holders.length ? holders.length - start : 0;
        list = new uint256[](count < left ? count : left);
        for (uint256 i = 0; i < list.length; i++) {
            address account = holders[start + i];
            list[i] = uint256(uint160(account)) << 8 | rolesOf[account];
        }
    }

    /// Returns the name and the value of each parameter that was ever set.
    function parameters() external view returns (bytes32[2][] memory list) {
        list = new bytes32[2][](names.length);
        for (uint256 i = 0; i < list.length; i++) list[i] = [names[i], bytes32(parameter[names[i]])];
    }

    /// Returns the votes that count now.
    function votes() public view returns (Vote[] memory list) {
        IValidators.Validator[] memory voters = VALIDATORS.validators();
        list = new Vote[](voters.length * MAX_VOTES_EACH);
        uint256 found = 0;
        for (uint256 i = 0; i < voters.length; i++) {
            Ballot[] storage own = ballots[voters[i].account];
            for (uint256 j = 0; j < own.length; j++) {
                if (counts(own[j])) list[found++] = Vote(voters[i].account, own[j].name, own[j].value, own[j].until);
            }
        }
        assembly ("memory-safe") {
            mstore(list, found) // shortens the list
        }
    }

    /// Records the sender's vote, and returns whether more than half of the validators agree with it.
    function cast(bytes32 name, uint256 value) private returns (bool) {
        if (VALIDATORS.keyOf(msg.sender) == 0) revert NotAValidator();
        Ballot[] storage own = ballots[msg.sender];
        for (uint256 i = own.length; i > 0; i--) {
            if (own[i - 1].name != name && counts(own[i - 1])) continue;
            own[i - 1] = own[own.length - 1];
            own.pop();
        }
        if (own.length == MAX_VOTES_EACH) revert TooManyVotes();
        own.push(Ballot(name, value, uint64(block.timestamp + VOTE_DURATION), rounds[name]));
        emit Voted(msg.sender, name, value);

        IValidators.Validator[] memory voters = VALIDATORS.validators();
        uint256 agreeing = 0;
        for (uint256 i = 0; i < voters.length; i++) {
            Ballot[] storage theirs = ballots[voters[i].account];
            for (uint256 j = 0; j < theirs.length; j++) {
                if (theirs[j].name == name && theirs[j].value == value && counts(theirs[j])) agreeing++;
            }
        }
        return agreeing > voters.length / 2;
    }

    function counts(Ballot storage ballot) private view returns (bool) {
        return block.timestamp < ballot.until && ballot.round == rounds[ballot.name];
    }

    function set(bytes32 name, uint256 value) private {
        if (rounds[name]++ == 0) names.push(name);
        parameter[name] = value;
        emit Changed(name, value);
    }

    function requireAdmin(uint8 roles) private view {
        if (rolesOf[msg.sender] & ADMIN == 0) revert NotAnAdmin();
        if (roles & ~(SEND | DEPLOY) != 0) revert InvalidValue();
    }

    function setRoles(address account, uint8 roles) private {
        uint8 old = rolesOf[account];
        if (roles == old) return;
        if (old & ADMIN != 0) adminCount--;
        if (roles & ADMIN != 0) adminCount++;
        if (old == 0) {
            holders.push(account);
            positions[account] = holders.length;
        } else if (roles == 0) {
            address last = holders[holders.length - 1];
            holders[positions[account] - 1] = last;
            positions[last] = positions[account];
            holders.pop();
            delete positions[account];
        }
        rolesOf[account] = roles;
        emit RolesChanged(account, roles);
    }
}
