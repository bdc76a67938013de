// Package pemfile reads certificates and keys from PEM files as people save and join them.
//
// Go's own parser skips every block that it cannot read, so a chain would lose a certificate without an error.
package pemfile

import (
	"bytes"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

var (
	marker = regexp.MustCompile(`-----(BEGIN|END) ([A-Z0-9 ]+)-----`)
	// notText matches the bytes that byte order marks, UTF-16 and no-break spaces add to a text in ASCII.
	notText = func(b byte) bool { return b == 0 || b >= 0x80 }
)

// Blocks returns all blocks of a file, whatever its line ends, indentation and byte order marks. A damaged block is an error.
func Blocks(content []byte) (blocks []*pem.Block, err error) {
	text := string(slices.DeleteFunc(bytes.Clone(content), notText))
	markers := marker.FindAllStringSubmatchIndex(text, -1)
	for pair := range slices.Chunk(markers, 2) {
		begin, end := pair[0], pair[len(pair)-1]
		kind := text[begin[4]:begin[5]]
		if text[begin[2]:begin[3]] != "BEGIN" || text[end[2]:end[5]] != "END "+kind {
			return nil, fmt.Errorf("block %d (%s) lacks its BEGIN or END line", len(blocks)+1, kind)
		}
		body := text[begin[1]:end[0]]
		if strings.HasPrefix(kind, "ENCRYPTED") || strings.Contains(body, "Proc-Type:") {
			return nil, errors.New("the key has a password: remove it with `openssl pkey`")
		}
		der, err := base64.StdEncoding.DecodeString(strings.Join(strings.Fields(body), ""))
		if err != nil {
			return nil, fmt.Errorf("block %d (%s) is damaged: %w", len(blocks)+1, kind, err)
		}
		blocks = append(blocks, &pem.Block{Type: kind, Bytes: der})
	}
	if blocks == nil {
		return nil, errors.New("it is no PEM file")
	}
	if strings.Count(text, "--BEGIN") > len(blocks) {
		return nil, errors.New("a BEGIN line is incomplete")
	}
	return blocks, nil
}

// Certificates returns the certificates of a file, in its order. There is at least one.
func Certificates(content []byte) (certificates []*x509.Certificate, err error) {
	blocks, err := Blocks(content)
	if err != nil {
		return nil, err
	}
	for _, block := range blocks {
		if block.Type != "CERTIFICATE" {
			continue // such as the key, in a file that has both
		}
		certificate, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("certificate %d: %w", len(certificates)+1, err)
		}
		certificates = append(certificates, certificate)
	}
	if certificates == nil {
		return nil, errors.New("it has no certificate")
	}
	return certificates, nil
}

// Clean returns the blocks of a file in the form that Go's own parser reads.
func Clean(content []byte) (clean []byte, err error) {
	blocks, err := Blocks(content)
	for _, block := range blocks {
		clean = append(clean, pem.EncodeToMemory(block)...)
	}
	return clean, err
}
