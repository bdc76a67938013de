"""The table of the control socket's methods, each with its parameters and its effect.

The type checker compares the name in each call and each implementation with it, and the reference is written from it.
"""

from __future__ import annotations

from typing import Annotated, Literal, TypeAlias

ControlMethod: TypeAlias = (
    # The program and its nodes.
    Annotated[Literal["node_status"], "", "Returns the statuses of all nodes."]
    | Annotated[Literal["node_start"], "nodes", "Starts nodes."]
    | Annotated[Literal["node_stop"], "nodes", "Stops nodes, and waits until their processes have ended."]
    | Annotated[Literal["node_restart"], "nodes", "Stops nodes, and starts them again."]
    | Annotated[Literal["node_reload"], "nodes", "Applies the changes of their files that need no restart."]
    | Annotated[Literal["node_probe"], "node", "Probes its stores now, and updates its problems."]
    | Annotated[Literal["node_repair"], "node, stores", "Restarts it without these stores; returns where they are."]
    | Annotated[Literal["node_drop"], "nodes", "Stops nodes, and forgets them."]
    | Annotated[Literal["node_carry"], "directories", "Runs these nodes too."]
    | Annotated[Literal["supervisor_info"], "", "Returns the process id, the network and the health port."]
    | Annotated[Literal["supervisor_clock"], "", "Returns the machine's time."]
    | Annotated[Literal["supervisor_shutdown"], "", "Stops all nodes, and ends the program."]
    # Validators, rules and recoveries.
    | Annotated[Literal["node_validators"], "node, blocks", "Returns validators, votes and recent signers."]
    | Annotated[Literal["node_propose"], "node, address, keys, admits", "Casts a vote, or withdraws it with null."]
    | Annotated[Literal["node_declined"], "node, add, remove", "Changes and returns the ids of the declined decisions."]
    | Annotated[Literal["node_resume_voting"], "node, force, dry run", "Lets a halting validator vote again."]
    | Annotated[Literal["node_compare_chains"], "node", "Compares its chain with those of its peers."]
    | Annotated[Literal["node_rules"], "node", "Returns the content of the rules contract."]
    | Annotated[Literal["node_fork_support"], "node", "Returns what the node and its peers support."]
    | Annotated[Literal["node_change_rules"], "node, action, arguments", "Calls the rules contract as the node."]
    | Annotated[Literal["node_plan_recovery"], "node, lost, names", "Plans a recovery without the lost validators."]
    | Annotated[Literal["node_sign_recovery"], "node, plan", "Adds the node's signature to a recovery."]
    | Annotated[Literal["node_apply_recovery"], "node, plan", "Continues the chain as a signed recovery says."]
    # Members that generate their own keys.
    | Annotated[Literal["node_has_exchange"], "node", "Returns whether the node has an exchange."]
    | Annotated[Literal["node_admission"], "node", "Returns `secret` or `invitation`."]
    | Annotated[Literal["node_invite"], "node, name, seconds, replaces", "Issues an invitation."]
    | Annotated[Literal["node_invite_back"], "node, name, seconds", "Issues an invitation for a returning member."]
    | Annotated[Literal["node_come_back"], "node, invitation", "Takes the present members from such an invitation."]
    | Annotated[Literal["node_invitations"], "node", "Returns the invitations that the node has issued."]
    | Annotated[Literal["node_revoke"], "node, name or id", "Revokes invitations."]
    | Annotated[Literal["node_connect_back"], "node", "Has other members try its ports; returns their names."]
    | Annotated[Literal["node_check_link"], "node", "Fails if a link would cut off a member; returns its ports."]
    | Annotated[Literal["node_replace"], "other node, enode key", "Approves the new keys of a lost node."]
    | Annotated[Literal["node_replacements"], "", "Returns the replacements that lack signatures."]
    | Annotated[Literal["node_let_in"], "other node, allowed", "Allows or denies a peer."]
    # Keys.
    | Annotated[Literal["node_keys"], "node, request", "Lists, seals or unseals the private keys."]
    | Annotated[Literal["node_credentials"], "variables", "Offers credentials for the key service to all nodes."]
    | Annotated[Literal["node_api_keys"], "node, add, remove", "Changes and returns the API keys."]
    | Annotated[Literal["node_operator_key"], "node", "Returns the API key of Quorumkit's own commands."]
    | Annotated[Literal["node_rotation"], "node", "Returns the change of a key that is under way."]
    | Annotated[Literal["node_finished_rotation"], "node, key", "Returns a change of that key that has just ended."]
    | Annotated[Literal["node_check_device"], "node, key, place, variables", "Tries the device of a new validator key."]
    | Annotated[Literal["node_prepare_keys"], "node, key, stolen, place", "Generates a new key."]
    | Annotated[Literal["node_announce_keys"], "node, identity, stolen", "Tells the exchange the coming keys."]
    | Annotated[Literal["node_move_ether"], "node, percent", "Sends ether to the new account."]
    | Annotated[Literal["node_switch_keys"], "node", "Restarts the node with the new key."]
    | Annotated[Literal["node_apply_keys"], "node", "Publishes the new keys; false if they need approval."]
    | Annotated[Literal["node_end_rotation"], "node", "Forgets the change of a key."]
    # Raft.
    | Annotated[Literal["node_admit"], "node, enode URL", "Adds another node to the cluster, and returns its raft id."]
    | Annotated[Literal["node_admitted"], "node, raft id", "Starts a node that was added."]
    | Annotated[Literal["node_dismissed"], "node", "Marks the node as removed."]
    # Exports and faults.
    | Annotated[Literal["node_state_begin"], "node, block, addresses", "Begins to read the state."]
    | Annotated[Literal["node_state_read"], "node, position", "Returns the next part of the state."]
    | Annotated[Literal["node_fault"], "node, fault", "Injects a fault."]
    | Annotated[Literal["node_heal"], "nodes", "Ends their faults."]
    | Annotated[Literal["node_links"], "node", "Returns its connections to other nodes."]
)
