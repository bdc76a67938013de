package methods

import "context"

type userAgentKey struct{}

// WithUserAgent returns a context for the requests of a client with this User-Agent header.
func WithUserAgent(ctx context.Context, userAgent string) context.Context {
	return context.WithValue(ctx, userAgentKey{}, userAgent)
}

// UserAgent returns the User-Agent header of a request's client; it is empty if the client has sent none.
func UserAgent(ctx context.Context) string {
	userAgent, _ := ctx.Value(userAgentKey{}).(string)
	return userAgent
}
