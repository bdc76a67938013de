// Package changes makes this node's decisions with the other parties. [Changes] plans and lists changes of parties, and the
// [Keeper] opens groups, collects signatures, and casts votes. Nothing here changes a result: a decision takes effect only once the
// executor finds it on the chain.
package changes
