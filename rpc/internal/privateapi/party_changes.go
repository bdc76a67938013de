package privateapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// registerPartyChanges adds the methods that list and change the parties of contracts. A client that can send private
// transactions can use them.
func (api *API) registerPartyChanges(table *methods.Table) {
	for name, method := range map[string]methods.Method{
		"quorumkit_privateMembers":      {Right: auth.Read, Route: api.privateMembers},
		"quorumkit_privateContracts":    {Right: auth.Read, Route: api.privateContracts},
		"quorumkit_privateGroups":       {Right: auth.Read, Route: api.privateGroups},
		"quorumkit_privateParties":      {Right: auth.Read, Route: api.privateParties},
		"quorumkit_partyChanges":        {Right: auth.Read, Route: api.partyChanges},
		"quorumkit_proposePartyChange":  {Right: auth.Sign, Route: api.proposePartyChange},
		"quorumkit_votePartyChange":     {Right: auth.Sign, Route: api.votePartyChange},
		"quorumkit_voidPrivate":         {Right: auth.Sign, Route: api.voidPrivate},
		"quorumkit_acknowledgeIncident": {Right: auth.Sign, Route: api.acknowledgeIncident},
	} {
		method.Module, method.Private = "eth", true
		table.Add(name, method)
	}
	// These write to the node's disk, so they belong to the module of the owner's socket.
	table.Add("quorumkit_stageImport", methods.Method{Route: api.stageImport})
	table.Add("quorumkit_stagedStorageRoot", methods.Method{Route: api.stagedStorageRoot})
	table.Add("quorumkit_discardImport", methods.Method{Route: api.discardImport})
}

// afterLatestBlock delays a handler until the private transactions of geth's latest block have run.
func (api *API) afterLatestBlock(handler methods.Handler) methods.Handler {
	return func(ctx context.Context) (any, error) {
		if _, err := api.enter(ctx, nil, lists); err != nil {
			return nil, err
		}
		return handler(ctx)
	}
}

func (api *API) privateMembers(*jsonrpc.Request) (methods.Handler, error) {
	return func(ctx context.Context) (any, error) {
		members, err := api.Members(ctx)
		all := make([]map[string]any, len(members))
		for i, m := range members {
			all[i] = map[string]any{
				"key": m.Key, "name": m.Name, "alias": m.Alias, "member": m.IsMember, "denied": m.IsDenied, "version": m.Version,
				"account": m.Account,
			}
		}
		return all, err
	}, nil
}

func (api *API) privateContracts(req *jsonrpc.Request) (methods.Handler, error) {
	var page changes.Page
	if err := req.DecodeParams(&page); err != nil {
		return nil, err
	}
	return api.afterLatestBlock(func(ctx context.Context) (any, error) { return api.Contracts(ctx, page) }), nil
}

func (api *API) privateParties(req *jsonrpc.Request) (methods.Handler, error) {
	var address *common.Address
	if err := req.DecodeParams(&address); err != nil {
		return nil, err
	}
	if address == nil {
		return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "the first argument is the contract's address")
	}
	return func(ctx context.Context) (any, error) {
		err := unlessPublic(api.enter(ctx, nil, addresses(*address)))
		parties, isPrivate := api.Contract(*address)
		if isPrivate && !hasNotRun(err) { // a change of parties is the way out for a contract that cannot be read
			err = nil
		}
		return parties, err
	}, nil
}

// partyChanges answers quorumkit_partyChanges. The option pending leaves out the changes that have ended. The option progressOf
// selects one change and omits its contracts, warnings and group, so that a client can ask often.
func (api *API) partyChanges(req *jsonrpc.Request) (methods.Handler, error) {
	var options struct {
		Pending    bool
		ProgressOf *common.Address
	}
	if err := req.DecodeParams(&options); err != nil {
		return nil, err
	}
	type withWarnings struct {
		changes.PartyChange
		Warnings []changes.Warning   `json:"warnings,omitempty"`
		Group    *changes.GroupAfter `json:"group,omitempty"`
	}
	return api.afterLatestBlock(func(ctx context.Context) (any, error) {
		known, err := api.PartyChanges()
		all := []withWarnings{}
		for _, change := range known {
			described := withWarnings{PartyChange: change}
			switch {
			case options.Pending && change.State != ledger.ChangeOpen && change.State != ledger.ChangeApproved,
				options.ProgressOf != nil && change.Address != *options.ProgressOf:
				continue
			case options.ProgressOf != nil:
				described.Contracts = []common.Address{}
			case err == nil && change.State == ledger.ChangeOpen && !change.IsNotice:
				if described.Warnings, err = api.Warnings(ctx, change.Address); err == nil {
					described.Group, err = api.GroupAfter(change.Address)
				}
			}
			all = append(all, described)
		}
		return all, err
	}), nil
}

// proposed is the result of quorumkit_proposePartyChange.
type proposed struct {
	Address     *common.Address     `json:"address"`
	Transaction *common.Hash        `json:"transaction"`
	Voters      []string            `json:"voters"`
	Warnings    []changes.Warning   `json:"warnings"`
	Group       *changes.GroupAfter `json:"group"`
}

func (api *API) proposePartyChange(req *jsonrpc.Request) (methods.Handler, error) {
	var raw json.RawMessage
	if err := req.DecodeParams(&raw); err != nil {
		return nil, err
	}
	var args struct {
		wire.ChangeRequest
		From   *common.Address `json:"from"`
		DryRun bool            `json:"dryRun"`
	}
	decoder := json.NewDecoder(bytes.NewReader(raw))
	decoder.DisallowUnknownFields() // a misspelt dryRun must not send anything
	if err := decoder.Decode(&args); err != nil {
		return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams,
			"the argument is an object with contracts, add, remove, replace, import, keepChainId, from and dryRun: %v; nothing was sent",
			err)
	}
	return api.afterLatestBlock(func(ctx context.Context) (any, error) {
		request, err := api.withKeys(ctx, args.ChangeRequest)
		if err != nil {
			return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "%v; nothing was sent", err)
		}
		plan, err := api.PlanChange(ctx, request)
		if err != nil {
			return nil, jsonrpc.Errorf(jsonrpc.CodeServer, "%v; nothing was sent", err)
		}
		result := proposed{Address: plan.Open, Voters: plan.Voters, Warnings: plan.Warnings, Group: plan.Group}
		if args.DryRun || plan.Open != nil {
			return result, nil
		}
		hash, err := api.sendChange(ctx, args.From, nil, plan.Data)
		if err != nil {
			return nil, err
		}
		var marker *struct {
			From  common.Address
			Nonce hexutil.Uint64
		}
		if err := api.geth.Call(ctx, &marker, "eth_getTransactionByHash", hash); err != nil || marker == nil {
			return nil, jsonrpc.Errorf(jsonrpc.CodeServer, "the proposal was sent as %v, but geth does not return it", hash)
		}
		address := crypto.CreateAddress(marker.From, uint64(marker.Nonce))
		result.Address, result.Transaction = &address, &hash
		return result, nil
	}), nil
}

// withKeys replaces the names of nodes in a request with their keys.
func (api *API) withKeys(ctx context.Context, request wire.ChangeRequest) (wire.ChangeRequest, error) {
	var errs []error
	keyOf := func(party string) string {
		key, err := api.KeyOf(ctx, party)
		if err == nil && !isKey(key) {
			err = jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "%q is neither a node's name nor the key of a transaction manager", party)
		}
		errs = append(errs, err)
		return key
	}
	resolved := request
	resolved.Add, resolved.Remove, resolved.Replace = nil, nil, map[string]string{}
	for _, party := range request.Add {
		resolved.Add = append(resolved.Add, keyOf(party))
	}
	for _, party := range request.Remove {
		resolved.Remove = append(resolved.Remove, keyOf(party))
	}
	for party, successor := range request.Replace {
		resolved.Replace[keyOf(party)] = keyOf(successor)
	}
	return resolved, errors.Join(errs...)
}

func (api *API) votePartyChange(req *jsonrpc.Request) (methods.Handler, error) {
	var address common.Address
	var approves *bool
	var options *struct{ From *common.Address }
	if err := req.DecodeParams(&address, &approves, &options); err != nil {
		return nil, err
	}
	if approves == nil {
		return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "the second argument is true to approve or false to decline")
	}
	return api.afterLatestBlock(func(ctx context.Context) (any, error) {
		api.answering.Lock()
		unlock := sync.OnceFunc(api.answering.Unlock)
		defer unlock()
		known, err := api.PartyChanges()
		if err != nil {
			return nil, err
		}
		i := slices.IndexFunc(known, func(change changes.PartyChange) bool { return change.Address == address })
		if i < 0 && !*approves { // earlier releases took an objection under the address that the other parties have
			i = slices.IndexFunc(known, func(change changes.PartyChange) bool { return change.IsNotice && change.Proposed == address })
		}
		if i < 0 {
			return nil, jsonrpc.Errorf(jsonrpc.CodeServer, "%v is no party change that this node knows", address)
		}
		switch change := known[i]; {
		case *approves && change.HasApproved && change.State != ledger.ChangeDeclined && change.State != ledger.ChangeVoid,
			!*approves && change.State == ledger.ChangeDeclined:
			return nil, nil
		case change.IsNotice, !*approves && change.WasAbsent && change.State == ledger.ChangeDone:
			if hash, err := api.AnswerNotice(ctx, change.Address, *approves); hash != nil || err != nil {
				return hash, err
			}
		case change.State != ledger.ChangeOpen:
			return nil, jsonrpc.Errorf(jsonrpc.CodeServer, "the party change %v takes no more votes: it is %s", address, change.State)
		}
		var from *common.Address
		if options != nil {
			from = options.From
		}
		unlock() // a vote can wait for other parties
		return api.sendChange(ctx, from, &address, statedb.ExtensionVote(*approves))
	}), nil
}

// sendChange sends a proposal or a vote, by default from the node's account. The executor knows the recipients.
func (api *API) sendChange(ctx context.Context, from, to *common.Address, data []byte) (common.Hash, error) {
	if from == nil {
		var accounts []common.Address
		if err := api.geth.Call(ctx, &accounts, "eth_accounts"); err != nil {
			return common.Hash{}, err
		}
		if len(accounts) == 0 {
			return common.Hash{}, errors.New("this node has no account that its clients may use")
		}
		from = &accounts[0]
	}
	account, _ := json.Marshal(from)
	gas, _ := json.Marshal(hexutil.Uint64(params.MaxTxGas))
	sent, err := api.sendTo(ctx, map[string]json.RawMessage{"from": account, "gas": gas}, to, data, []string{})
	hash, _ := sent.(common.Hash)
	return hash, err
}

func (api *API) stageImport(req *jsonrpc.Request) (methods.Handler, error) {
	var parts []changes.ImportPart
	if err := req.DecodeParams(&parts); err != nil {
		return nil, err
	}
	for _, part := range parts {
		if part.Account != nil && slices.ContainsFunc(part.Account.Parties, func(party string) bool { return !isKey(party) }) {
			return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "the parties of %v must be keys of transaction managers", part.Contract)
		}
	}
	return func(context.Context) (any, error) { return nil, api.StageImport(parts) }, nil
}

func (api *API) stagedStorageRoot(req *jsonrpc.Request) (methods.Handler, error) {
	var contract common.Address
	if err := req.DecodeParams(&contract); err != nil {
		return nil, err
	}
	return func(context.Context) (any, error) { return api.StagedStorageRoot(contract) }, nil
}

func (api *API) discardImport(*jsonrpc.Request) (methods.Handler, error) {
	return func(context.Context) (any, error) { return nil, api.DiscardImport() }, nil
}
