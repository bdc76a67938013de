package main

import (
	"fmt"
	"os"
	"reflect"

	"github.com/naoina/toml"
)

// settings are those of geth.toml that say how JSON-RPC is served. geth itself does not serve it: flags close its ports.
type settings struct {
	HTTPHost         string
	HTTPPort         int
	HTTPModules      []string
	HTTPCors         []string
	HTTPVirtualHosts []string
	WSHost           string
	WSModules        []string
	WSOrigins        []string
}

func readSettings(path string) (*settings, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var file struct{ Node settings }
	asWritten := func(_ reflect.Type, name string) string { return name }
	format := toml.Config{
		NormFieldName: asWritten,
		FieldToKey:    asWritten,
		MissingField:  func(reflect.Type, string) error { return nil }, // geth's
	}
	if err = format.Unmarshal(text, &file); err == nil && file.Node.HTTPHost == "" {
		err = fmt.Errorf("%s: HTTPHost is missing", path)
	}
	return &file.Node, err
}
