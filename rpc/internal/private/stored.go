package private

import (
	"context"
	"encoding/base64"
	"net/http"
	"net/url"
)

// Stored returns the data that a client has given to this node's transaction manager with storeraw. Unlike Payload, it also
// finds data that has not been sent to any party. It fails if there is no such data.
func (x *Executor) Stored(ctx context.Context, hash []byte) ([]byte, error) {
	var answer struct{ Payload []byte }
	path := "/transaction/" + url.PathEscape(base64.StdEncoding.EncodeToString(hash)) + "?isRaw=true"
	err := x.manager.ask(ctx, http.MethodGet, path, nil, &answer)
	return answer.Payload, err
}
