package link

import (
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"math/big"
	"time"

	"github.com/ethereum/go-ethereum/crypto"
)

// The protocols of the port, as TLS negotiates them (ALPN).
const (
	linkProtocol     = "quorumkit-link/1"
	exchangeProtocol = "quorumkit-exchange/1" // HTTP/1.1; the name tells the caller that no proxy has ended the TLS
	httpProtocol     = "http/1.1"
)

const (
	signedAs       = "quorumkit link credential 1\n"
	dialling       = "EXPORTER-quorumkit-link-client"
	listening      = "EXPORTER-quorumkit-link-server"
	maxMessageSize = 4096
)

// Signed is a text with a node key's signature, as in the exchange: secp256k1 over SHA-256, as DER in hex.
type Signed struct {
	Text      string `json:"text"`
	Signature string `json:"signature"`
}

// A credential is a node key's statement that another key speaks for it in one network, for a limited time.
type credential struct {
	Genesis  string `json:"genesis"`
	NodeKey  string `json:"enode_key"`
	LinkKey  []byte `json:"link_key"`
	Revision int64  `json:"revision"` // of the node's document, which is later in the later of two copies
	Expires  int64  `json:"expires"`  // in seconds since 1970
}

// A hello is each end's first message, the dialling end's first. Unknown fields are ignored, which leaves room for later ones.
type hello struct {
	Credential Signed `json:"credential,omitzero"`
	// Proof is the link key's signature of a secret that only the two ends of this TLS connection have (RFC 8446, 7.5).
	Proof []byte `json:"proof,omitempty"`
	// To is the node key that the other end should have.
	To      string  `json:"to,omitempty"`
	Channel string  `json:"channel,omitempty"`
	Refusal refusal `json:"refusal,omitempty"`
	// Fault is a key of certificateFaults. It has a field of its own, as earlier releases know only the refusal.
	Fault string `json:"fault,omitempty"`
}

// An opening is the first message of a stream. It names a service and never an address, so a member reaches nothing else.
type opening struct {
	Service string `json:"service"`
}

// A refusal is a code, so that no text from an unproven end gets into this node's problems.
type refusal string

const (
	badProof       refusal = "proof"
	expired        refusal = "expired"
	misdirected    refusal = "misdirected"
	notMember      refusal = "not_member"
	badCertificate refusal = "certificate"
	olderCopy      refusal = "older_copy"
	unsupported    refusal = "unsupported"
)

func (r refusal) Error() string {
	switch r {
	case expired:
		return "its clock and this machine's differ by a day or more"
	case misdirected:
		return "a node with another node key answers there"
	case notMember:
		return "it has denied or expelled this node, or does not know its node key yet"
	case badCertificate:
		return "it requires a valid certificate of its authority, which this node lacks (member.link.certificate)"
	case olderCopy:
		return "it is connected to a later copy of this node"
	}
	return "it refuses the connection"
}

// certificateFaults say what the owner of a refused certificate has to do.
var certificateFaults = map[string]string{
	"expired": "which has expired or is not valid yet: replace the file member.link.certificate",
	"issuer": "which does not lead to its authority: add the certificates of the issuers to the file member.link.certificate, " +
		"or get one from the authority that it requires",
}

// faultOf returns the key of certificateFaults for an error of checkCertificate, or "" if the other end has set no certificate.
func faultOf(err error) string {
	var invalid x509.CertificateInvalidError
	var unknown x509.UnknownAuthorityError
	if errors.As(err, &invalid) && invalid.Reason == x509.Expired {
		return "expired"
	} else if errors.As(err, &unknown) && unknown.Cert.Subject.CommonName != selfSignedName {
		return "issuer"
	}
	return ""
}

func readCredential(signed Signed) (c credential, err error) {
	if err := json.Unmarshal([]byte(signed.Text), &c); err != nil {
		return c, err
	}
	key, keyErr := hex.DecodeString("04" + c.NodeKey)
	der, hexErr := hex.DecodeString(signed.Signature)
	var parts struct{ R, S *big.Int }
	_, derErr := asn1.Unmarshal(der, &parts)
	if errors.Join(keyErr, hexErr, derErr) != nil || max(parts.R.BitLen(), parts.S.BitLen()) > 256 {
		return c, badProof
	}
	signature := append(parts.R.FillBytes(make([]byte, 32)), parts.S.FillBytes(make([]byte, 32))...)
	digest := sha256.Sum256([]byte(signedAs + signed.Text))
	if len(c.LinkKey) != ed25519.PublicKeySize || !crypto.VerifySignature(key, digest[:], signature) {
		return c, badProof
	}
	return c, nil
}

func secretOf(conn *tls.Conn, role string) ([]byte, error) {
	state := conn.ConnectionState()
	return state.ExportKeyingMaterial(role, nil, 32)
}

func (own *identity) sendHello(conn *tls.Conn, role, to, channel string) error {
	secret, err := secretOf(conn, role)
	if err != nil {
		return err
	}
	return writeMessage(conn, hello{Credential: own.Credential, Proof: ed25519.Sign(own.key, secret), To: to, Channel: channel})
}

// checkHello returns the credential that the other end, which has this role, has proven to own; or else a refusal.
func (own *identity) checkHello(conn *tls.Conn, role string, h hello) (credential, refusal) {
	theirs, err := readCredential(h.Credential)
	secret, secretErr := secretOf(conn, role)
	switch {
	case err != nil || secretErr != nil || !ed25519.Verify(theirs.LinkKey, secret, h.Proof):
		return theirs, badProof
	case theirs.Genesis != own.credential.Genesis || h.To != own.credential.NodeKey:
		return theirs, misdirected
	case theirs.Expires < time.Now().Unix():
		return theirs, expired
	}
	return theirs, ""
}

// writeMessage writes JSON after its length in two bytes.
func writeMessage(w io.Writer, message any) error {
	content, err := json.Marshal(message)
	if err == nil {
		_, err = w.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(content))), content...))
	}
	return err
}

func readMessage(r io.Reader, message any) error {
	var size uint16
	if err := binary.Read(r, binary.BigEndian, &size); err != nil {
		return err
	}
	if size > maxMessageSize {
		return errors.New("its message is too long")
	}
	content := make([]byte, size)
	if _, err := io.ReadFull(r, content); err != nil {
		return err
	}
	return json.Unmarshal(content, message)
}
