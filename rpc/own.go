package main

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/private"
)

// executor is what this program uses of the package `private`.
type executor interface {
	Status() private.Status
	Block() uint64
	Wait(ctx context.Context, block uint64) error
	Seal(ctx context.Context, t *private.Transaction, from string, to []string) ([]byte, error)
	PartiesOfNew(ctx context.Context, from string, to []string) ([]string, error)
	SealSigned(ctx context.Context, signed *types.Transaction, to []string) error
	Payload(ctx context.Context, hash []byte) (*private.Transaction, error)
	Contract(a common.Address) (parties []string, isPrivate bool)
	Code(a common.Address, block uint64) ([]byte, error)
	Storage(a common.Address, slot common.Hash, block uint64) (common.Hash, error)
	Call(ctx context.Context, t *private.Transaction, block uint64) (*private.Result, error)
	Receipt(tx common.Hash) (*private.Receipt, error)
	Creation(a common.Address) (*common.Hash, error)
	Logs(ctx context.Context, from, to uint64, addresses []common.Address, topics [][]common.Hash) ([]*types.Log, error)
	Blocks(ctx context.Context) <-chan private.Block
	Extensions() ([]private.Extension, error)
}

// ownAnswers answers the requests that concern private transactions and contracts. geth answers all others.
type ownAnswers struct {
	executor
	geth    *backend
	freeGas bool
	// unprotected is whether the node's owner lets clients publish transactions that could be replayed on other chains. geth
	// takes them in any case, as signed private transactions of GoQuorum's clients are such ones.
	unprotected bool
	turns       turns
	filters     logFilters
	public      publicContracts
}

// open starts to run private transactions, once geth is up; `end` returns when the store is closed.
func (o *ownAnswers) open(ctx context.Context, settings private.Settings) (end func(), err error) {
	executor, err := private.Open(settings)
	if err != nil {
		return nil, fmt.Errorf("private transactions: %w", err)
	}
	o.executor = executor
	ctx, stop := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		// Public transactions go on without it.
		if err := executor.Run(ctx); err != nil && ctx.Err() == nil {
			fmt.Printf("ERROR private transactions stopped: %v\n", err)
		}
	}()
	return func() {
		stop()
		<-ended
		executor.Close()
	}, nil
}

// work answers a request; it may take a while. The error is a *failure if it has a code of its own.
type work func(context.Context) (any, error)

// errPublic is the error of work which found that nothing private is concerned: geth is to answer.
var errPublic = errors.New("nothing private is concerned")

// answer gives the answer to a request, or nil if geth is to answer it.
func (w work) answer(ctx context.Context, call *request) (text []byte) {
	defer func() {
		// As in geth, a request that fails so badly must not end the program.
		if problem := recover(); problem != nil {
			fmt.Printf("ERROR %s crashed: %v\n%s\n", call.Method, problem, debug.Stack())
			text = errorf(codeInternal, "method handler crashed").answer(call.id())
		}
	}()
	result, err := w(ctx)
	if err == errPublic {
		return nil
	}
	return answerOf(call, result, err)
}

func answerOf(call *request, result any, err error) []byte {
	var problem *failure
	if err == nil {
		return answer(call.id(), "result", result)
	} else if !errors.As(err, &problem) {
		problem = errorf(codeServer, "%v", err)
	}
	return problem.answer(call.id())
}

// take returns how to answer a request, or nil if geth is to answer it. It is quick, as every request passes here.
func (o *ownAnswers) take(call *request) (work, error) {
	if method, isOwn := ownMethods[call.Method]; isOwn {
		return method(o, call)
	}
	return nil, nil
}

// problem refuses private requests that are not supported.
func (o *ownAnswers) problem(call *request) *failure {
	if call.private == "" && !isPrivateMethod(call.Method) {
		return nil
	}
	if _, isOwn := ownMethods[call.Method]; isOwn {
		return nil
	}
	return errorf(codeMethod, "%s is not supported for private transactions; nothing was sent: use eth_sendTransaction or "+
		"eth_fillTransaction with privateFor", call.Method)
}

var ownMethods = map[string]func(*ownAnswers, *request) (work, error){
	"eth_sendTransaction":              (*ownAnswers).sendTransaction,
	"eth_signTransaction":              (*ownAnswers).signTransaction,
	"eth_sendRawTransaction":           (*ownAnswers).sendRaw,
	"eth_sendRawTransactionSync":       (*ownAnswers).sendRaw,
	"eth_sendRawPrivateTransaction":    (*ownAnswers).sendRawPrivate,
	"eth_fillTransaction":              (*ownAnswers).fillTransaction,
	"eth_call":                         (*ownAnswers).call,
	"eth_estimateGas":                  (*ownAnswers).estimateGas,
	"eth_getCode":                      (*ownAnswers).code,
	"eth_getStorageAt":                 (*ownAnswers).storageAt,
	"eth_getTransactionReceipt":        (*ownAnswers).transactionReceipt,
	"eth_getBlockReceipts":             (*ownAnswers).blockReceipts,
	"eth_getLogs":                      (*ownAnswers).logs,
	"eth_newFilter":                    (*ownAnswers).newFilter,
	"eth_getFilterChanges":             (*ownAnswers).filterChanges,
	"eth_getFilterLogs":                (*ownAnswers).filterLogs,
	"eth_uninstallFilter":              (*ownAnswers).uninstallFilter,
	"eth_getPrivateTransactionReceipt": (*ownAnswers).privateReceipt,
	"eth_getPrivateTransactionByHash":  (*ownAnswers).privateTransaction,
	"eth_getQuorumPayload":             (*ownAnswers).payload,
	"eth_getContractPrivacyMetadata":   (*ownAnswers).privacyMetadata,
	"eth_getPrivacyPrecompileAddress":  constant(private.MarkerAddress),
	"eth_getPSI":                       constant("private"), // GoQuorum's name of a node's only private state
	"quorumkit_privateStatus":          (*ownAnswers).status,

	"quorumExtension_extendContract":                (*ownAnswers).extendContract,
	"quorumExtension_approveExtension":              (*ownAnswers).approveExtension,
	"quorumExtension_cancelExtension":               (*ownAnswers).cancelExtension,
	"quorumExtension_getExtensionStatus":            aboutExtension(extensionStatus),
	"quorumExtension_activeExtensionContracts":      (*ownAnswers).activeExtensions,
	"quorumExtension_generateExtensionApprovalUuid": aboutExtension(approvalUuid),
}

func constant(value any) func(*ownAnswers, *request) (work, error) {
	return func(*ownAnswers, *request) (work, error) {
		return func(context.Context) (any, error) { return value, nil }, nil
	}
}

func (o *ownAnswers) status(*request) (work, error) {
	return func(context.Context) (any, error) { return o.Status(), nil }, nil
}
