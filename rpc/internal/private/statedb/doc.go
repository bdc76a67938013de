// Package statedb stores the private contracts, the decisions of their groups, and the journal of served results. It also has the
// rules by which a decision or a change of parties alters them.
package statedb
