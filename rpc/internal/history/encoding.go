package history

import (
	"bytes"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/ethereum/go-ethereum/trie"
	"github.com/tidwall/gjson"
)

// This file encodes JSON answers as the old chain hashed them. It does not decode them into geth's types first, which would
// take longer than the old node needs to answer.

// An object has the names and values of a JSON object in turn. Strings are without their quotes.
type object []string

func parse(json string) object {
	o := make(object, 0, 48)
	for name, value := range gjson.Parse(json).ForEach {
		if value.Type == gjson.JSON {
			value.Str = value.Raw
		}
		o = append(o, name.Str, value.Str)
	}
	return o
}

// get returns "" for a field that is missing or null.
func (o object) get(name string) string {
	for i := 0; i < len(o); i += 2 {
		if o[i] == name {
			return o[i+1]
		}
	}
	return ""
}

// The fields of each encoding. A number has # before its name, and a list *.
var (
	headerFields = strings.Fields(`parentHash sha3Uncles miner stateRoot transactionsRoot receiptsRoot logsBloom #difficulty
		#number #gasLimit #gasUsed #timestamp extraData mixHash nonce #baseFeePerGas`)
	transactionFields = [][]string{ // by type
		strings.Fields("#nonce #gasPrice #gas to #value input #v #r #s"),
		strings.Fields("#chainId #nonce #gasPrice #gas to #value input *accessList #v #r #s"),
		strings.Fields("#chainId #nonce #maxPriorityFeePerGas #maxFeePerGas #gas to #value input *accessList #v #r #s"),
	}
	receiptFields      = strings.Fields("#status #cumulativeGasUsed logsBloom *logs")
	earlyReceiptFields = strings.Fields("root #cumulativeGasUsed logsBloom *logs") // before Byzantium
	elementFields      = map[string][]string{"*accessList": {"address", "*storageKeys"}, "*logs": {"address", "*topics", "data"}}
)

func (o object) write(w rlp.EncoderBuffer, fields []string) {
	defer w.ListEnd(w.List())
	for _, name := range fields {
		switch name[0] {
		case '#':
			w.WriteBytes(numberIn(o.get(name[1:])))
		case '*':
			list := w.List()
			for _, element := range gjson.Parse(o.get(name[1:])).ForEach {
				if inner := elementFields[name]; inner != nil {
					parse(element.Raw).write(w, inner)
				} else {
					w.WriteBytes(bytesIn(element.Str))
				}
			}
			w.ListEnd(list)
		default:
			w.WriteBytes(bytesIn(o.get(name)))
		}
	}
}

// misspelt stands for a value that no node writes so, and thus fails the proof. Searches compare texts, and would miss it.
var misspelt = []byte("misspelt")

func bytesIn(text string) []byte {
	if decoded, err := hexutil.Decode(text); err == nil || text == "" {
		return decoded
	}
	return misspelt
}

func numberIn(text string) []byte {
	if decoded, err := hexutil.DecodeBig(text); err == nil {
		return decoded.Bytes()
	}
	return misspelt
}

// encode returns the RLP of some fields, after the type if that is not 0 (EIP-2718).
func (o object) encode(txType uint64, fields []string) (encoded []byte) {
	w := rlp.NewEncoderBuffer(nil)
	defer w.Flush()
	if o.write(w, fields); txType > 0 {
		encoded = []byte{byte(txType)}
	}
	return w.AppendToBytes(encoded)
}

const (
	istanbulDigest = "0x63746963616c2062797a616e74696e65206661756c7420746f6c6572616e6365"
	istanbulVanity = 32 // bytes before IBFT's list in the extra data
)

func hashOfHeader(h object) common.Hash {
	fields := headerFields
	if h.get("baseFeePerGas") == "" {
		fields = fields[:len(fields)-1]
	}
	if h.get("mixHash") == istanbulDigest {
		h = append(object{"extraData", hexutil.Encode(withoutCommits(common.FromHex(h.get("extraData"))))}, h...)
	}
	return crypto.Keccak256Hash(h.encode(0, fields))
}

// withoutCommits returns the extra data of IBFT or QBFT without the round and the validators' signatures, which differ between
// nodes (GoQuorum's core/types/istanbul.go, FilteredHeader).
func withoutCommits(extra []byte) []byte {
	var parts []rlp.RawValue
	if len(extra) > istanbulVanity && rlp.DecodeBytes(extra[istanbulVanity:], &parts) == nil && len(parts) == 3 {
		list, _ := rlp.EncodeToBytes(append(parts[:2], rlp.EmptyList))
		return slices.Concat(extra[:istanbulVanity], list)
	}
	if rlp.DecodeBytes(extra, &parts) == nil && len(parts) == 5 {
		extra, _ = rlp.EncodeToBytes(append(parts[:3], rlp.EmptyString, rlp.EmptyList))
	}
	return extra
}

// leaves are the encoded transactions or receipts of a block.
type leaves [][]byte

func (l leaves) Len() int                             { return len(l) }
func (l leaves) EncodeIndex(i int, out *bytes.Buffer) { out.Write(l[i]) }

func (l leaves) root() string {
	if len(l) == 0 {
		return types.EmptyRootHash.Hex()
	}
	return types.DeriveSha(l, trie.NewStackTrie(nil)).Hex()
}
