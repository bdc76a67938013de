// Package ledger runs the chain's blocks, and answers questions about their results.
//
// Only the [Executor] changes the [Ledger]. The [Agreement] compares digests with the other parties, and the [Reader] answers the
// questions that the [Gate] lets through.
package ledger
