// Package wire has the formats that parties exchange: payloads, tags, proposals and decisions. These stay on the chain and in the
// transaction managers for ever, so a released format never changes. The package reads and writes nothing.
package wire
