package server

import (
	"fmt"
	"os"
	"reflect"

	"github.com/naoina/toml"
)

// Settings are the JSON-RPC settings in geth.toml. geth itself does not use them, because flags close its ports.
type Settings struct {
	HTTPHost         string
	HTTPPort         int
	HTTPModules      []string
	HTTPCors         []string
	HTTPVirtualHosts []string
	WSHost           string
	WSModules        []string
	WSOrigins        []string
}

// ReadSettings reads the settings from geth's configuration file.
func ReadSettings(path string) (Settings, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return Settings{}, err
	}
	var file struct{ Node Settings }
	unchanged := func(_ reflect.Type, name string) string { return name }
	format := toml.Config{
		NormFieldName: unchanged,
		FieldToKey:    unchanged,
		MissingField:  func(reflect.Type, string) error { return nil }, // the other fields are geth's
	}
	if err = format.Unmarshal(text, &file); err == nil && file.Node.HTTPHost == "" {
		err = fmt.Errorf("%s: HTTPHost is missing", path)
	}
	return file.Node, err
}
