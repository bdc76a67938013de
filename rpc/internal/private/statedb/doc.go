// Package statedb stores the private contracts, the decisions of their groups, and the journal of served results. It also has the
// rules by which a decision or a change of parties alters them.
//
// No other package sees a key or the database. To store a new fact, add its key to keys.go, and a method that reads or writes it.
package statedb
