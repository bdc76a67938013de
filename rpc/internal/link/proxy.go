package link

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

const maxProxyAnswer = 64 << 10

// A company's directory locks an account after a few failed logins. So one dial goes ahead of the others, and a refused password
// is not tried again for a long time. src/quorumkit/membership/proxy_login.py does the same for the exchange's requests.
const (
	loginPause    = 30 * time.Minute
	loginLead     = 3 * time.Second // the longest wait for the first dial, whose member may be away
	loginInterval = 5 * time.Second // after which another dial goes ahead
)

// A login knows how the proxy has answered one password. It lasts until the proxy or the password changes.
type login struct {
	mu        sync.Mutex
	began     time.Time     // the dial that went ahead
	answered  chan struct{} // closed when that dial has its answer
	refusal   error
	refusedAt time.Time
}

// A loginError is a proxy's refusal of the credentials.
type loginError struct{ error }

// attempt calls connect, unless the proxy has refused the password recently.
func (l *login) attempt(ctx context.Context, connect func() error) error {
	l.mu.Lock()
	if time.Since(l.refusedAt) < loginPause {
		defer l.mu.Unlock()
		return l.refusal
	}
	isFirst := time.Since(l.began) > loginInterval
	if isFirst {
		l.began, l.answered = time.Now(), make(chan struct{})
		defer close(l.answered)
	}
	answered, lead := l.answered, time.Until(l.began.Add(loginLead))
	l.mu.Unlock()
	if !isFirst {
		select {
		case <-answered:
		case <-time.After(lead):
		case <-ctx.Done():
		}
	}
	l.mu.Lock()
	refusal, isPaused := l.refusal, time.Since(l.refusedAt) < loginPause
	l.mu.Unlock()
	if isPaused {
		return refusal
	}
	err := connect()
	if _, isRefusal := err.(loginError); isRefusal {
		err = fmt.Errorf("%w; the next try is in %.0f minutes, or when the password file changes", err, loginPause.Minutes())
		l.mu.Lock()
		defer l.mu.Unlock()
		l.refusal, l.refusedAt = err, time.Now()
	}
	return err
}

// tunnel has the proxy connect to an address. The proxy resolves the name. Its own words are never quoted, as an error page may
// repeat the password.
func (p Proxy) tunnel(conn net.Conn, address string) error {
	request := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: address}, Host: address, Header: http.Header{}}
	if p.Authorization != "" {
		request.Header.Set("Proxy-Authorization", p.Authorization)
	}
	// The buffer takes nothing from the tunnel, as a TLS server waits for its client.
	answers := bufio.NewReader(io.LimitReader(conn, maxProxyAnswer))
	var response *http.Response
	err := request.Write(conn)
	for err == nil && (response == nil || response.StatusCode/100 == 1) { // interim answers come first (RFC 9110, 15.2)
		response, err = http.ReadResponse(answers, request)
	}
	if err != nil {
		return fmt.Errorf("the proxy %s gives no valid answer in time", p.Address)
	}
	switch status := response.StatusCode; {
	case status/100 == 2:
		return nil
	case status == http.StatusProxyAuthRequired || status == http.StatusUnauthorized:
		return loginError{fmt.Errorf("the proxy %s %s (status %d)", p.Address, demandOf(response.Header), status)}
	case status >= 500:
		return fmt.Errorf("the proxy %s cannot reach it (status %d)", p.Address, status)
	default:
		return fmt.Errorf("the proxy %s refuses the connection (status %d)", p.Address, status)
	}
}

var knownScheme = regexp.MustCompile(`(?i)(?:^|,)\s*(Basic|Bearer|Digest|Kerberos|Negotiate|NTLM)\b`)

// demandOf says what a proxy that has refused a login wants.
func demandOf(header http.Header) string {
	var offered []string
	for _, match := range knownScheme.FindAllStringSubmatch(strings.Join(header.Values("Proxy-Authenticate"), ","), -1) {
		offered = append(offered, match[1])
	}
	if len(offered) == 0 || slices.ContainsFunc(offered, func(scheme string) bool { return strings.EqualFold(scheme, "Basic") }) {
		return "requires another user or password"
	}
	return fmt.Sprintf("offers only %s, and Quorumkit needs Basic authentication", strings.Join(offered, " and "))
}
