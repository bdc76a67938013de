package private

import (
	"cmp"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/rpctest"
)

// This is the driver of the scripts in testdata, whose README.md explains the commands. It reads lines, and the files script_*_test.go
// carry them out.

const sceneFolder = "testdata/scenes"

func TestScripts(t *testing.T) {
	t.Parallel()
	err := filepath.WalkDir("testdata", func(path string, _ fs.DirEntry, err error) error {
		if name, isScript := strings.CutSuffix(strings.TrimPrefix(path, "testdata/"), ".txt"); isScript && filepath.Dir(path) != sceneFolder {
			t.Run(name, func(t *testing.T) { runVariants(t, path) })
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestReadmeExplainsEveryCommand(t *testing.T) {
	text := contentOf(t, "testdata/README.md")
	for _, name := range slices.Concat(slices.Collect(maps.Keys(actions)), slices.Collect(maps.Keys(questions)), slices.Collect(maps.Keys(programs))) {
		if !regexp.MustCompile("`" + name + "[ :`]").MatchString(text) {
			t.Error("testdata/README.md lacks", name)
		}
	}
}

func contentOf(t *testing.T, path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// runVariants runs a script once for each combination of the values in its line `variants`.
func runVariants(t *testing.T, path string) {
	t.Parallel()
	found := regexp.MustCompile(`(?m)^variants (.*)$`).FindStringSubmatch(contentOf(t, path))
	if found == nil {
		runScript(t, path, nil)
		return
	}
	variants := [][]string{nil}
	for _, setting := range strings.Fields(found[1]) {
		name, values, _ := strings.Cut(setting, "=")
		var longer [][]string
		for _, variant := range variants {
			for value := range strings.SplitSeq(values, "|") {
				longer = append(longer, append(slices.Clone(variant), name+"="+value))
			}
		}
		variants = longer
	}
	for _, variant := range variants {
		t.Run(strings.Join(variant, " "), func(t *testing.T) {
			if flag.Lookup("rewrite").Value.String() == "false" { // or all variants would write one file at once
				t.Parallel()
			}
			runScript(t, path, variant)
		})
	}
}

// A script is one run of a file, on a network of its own.
type script struct {
	*consortium    // from the command `network` on
	t              *testing.T
	variables      map[string]string
	things         map[string]*thing
	lastNodes      map[string]*Node // by key, also the stopped ones
	asked          []*portQuestion  // for the command `again`
	unchecked      map[string]bool  // the nodes that may end with incidents: cheats, and those whose incidents the script has shown
	castVotes      uint64
	earlierRewinds map[*Node]int
}

func runScript(t *testing.T, path string, settings []string) {
	s := &script{
		t: t, variables: map[string]string{}, things: map[string]*thing{}, lastNodes: map[string]*Node{},
		unchecked: map[string]bool{}, earlierRewinds: map[*Node]int{},
	}
	s.define(settings)
	datadriven.RunTest(t, path, s.runBlock)
	s.watch(s.all(), s.head())
	for party, x := range s.nodes {
		for _, incident := range x.Status().Incidents {
			isOfLatePayload := s.format != wire.LatestVersion && incident.Kind == ledger.IncidentRewritten
			if !s.unchecked[party] && !isOfLatePayload {
				t.Errorf("%s reports: %s", party, incident.Text)
			}
		}
	}
}

func (s *script) define(settings []string) {
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		s.variables[name] = value
	}
}

// runBlock runs the lines before a `----`, and returns their output. datadriven takes the first line for a command, and the others
// for its input.
func (s *script) runBlock(_ *testing.T, d *datadriven.TestData) string {
	first := []string{d.Cmd}
	for _, arg := range d.CmdArgs {
		first = append(first, arg.String())
	}
	lines := append([]string{strings.Join(first, " ")}, strings.Split(d.Input, "\n")...)
	if d.Cmd == "only" {
		if !s.isVariant(first[1]) {
			return d.Expected
		}
		lines[0] = ""
	}
	file, number, _ := strings.Cut(d.Pos, ":")
	start, _ := strconv.Atoi(number)
	output, expected := s.runLines(file, start, lines), strings.Split(d.Expected, "\n")
	for i := range min(len(output), len(expected)) {
		if matches(s.expand(expected[i]), output[i]) {
			output[i] = expected[i]
		}
	}
	return strings.Join(output, "\n")
}

func (s *script) runLines(file string, start int, lines []string) (output []string) {
	for i, line := range lines {
		func() {
			defer func() {
				if s.t.Failed() {
					s.t.Fatalf("%s:%d: %s", file, start+i, line)
				}
			}()
			if line != "" && !strings.HasPrefix(line, "#") {
				if text := s.run(strings.Fields(s.expand(line))); text != "" {
					output = append(output, strings.Split(text, "\n")...)
				}
			}
		}()
	}
	return output
}

func (s *script) expand(text string) string {
	return os.Expand(text, func(name string) string {
		value, isSet := s.variables[name]
		if !isSet {
			s.t.Fatalf("there is no variable %q", name)
		}
		return value
	})
}

// isVariant reports whether a condition such as "accident=restart|rebuild" holds.
func (s *script) isVariant(condition string) bool {
	name, values, _ := strings.Cut(condition, "=")
	return slices.Contains(strings.Split(values, "|"), s.expand("${"+name+"}"))
}

// run carries out one line, and returns its output.
func (s *script) run(words []string) string {
	switch verb, rest := words[0], words[1:]; verb {
	case "variants":
	case "if":
		if s.isVariant(rest[0]) {
			return s.run(rest[1:])
		}
	case "scene":
		s.define(rest[1:])
		path := filepath.Join(sceneFolder, rest[0]+".txt")
		return strings.Join(s.runLines(path, 1, strings.Split(contentOf(s.t, path), "\n")), "\n")
	case "try":
		return s.try(rest)
	case "assume", "await", "mine-until":
		s.check(verb, rest)
	default:
		return s.runCommand(verb, rest)
	}
	return ""
}

// check compares the answer to a question with the text after "is": once, or until it is that text.
func (s *script) check(verb string, words []string) {
	at := slices.Index(words, "is")
	if at < 1 {
		s.t.Fatal("want QUESTION is ANSWER")
	}
	wanted, got := strings.Join(words[at+1:], " "), ""
	rpctest.Eventually(func() bool {
		if verb == "mine-until" {
			s.commit(s.all()...)
		}
		got = s.run(words[:at])
		return verb == "assume" || matches(wanted, got) || s.t.Failed() || strings.HasPrefix(got, "error: ")
	})
	if !matches(wanted, got) {
		s.t.Fatalf("want %q, got %q", wanted, got)
	}
}

// A rejection is a node's error about an action. It ends the test, unless the line begins with `try`.
type rejection struct{ error }

func (s *script) accepted(err error) {
	if err != nil {
		panic(rejection{err})
	}
}

func (s *script) try(words []string) (output string) {
	defer func() {
		if r := recover(); r != nil {
			rejected, isRejection := r.(rejection)
			if !isRejection {
				panic(r)
			}
			output = "error: " + s.withNames(rejected.Error())
		}
	}()
	return cmp.Or(s.dispatch(words[0], words[1:]), "ok")
}

func (s *script) runCommand(verb string, words []string) string {
	output := s.try(append([]string{verb}, words...))
	if _, isAction := actions[verb]; !isAction {
		return output
	} else if output != "ok" {
		s.t.Fatal(output)
	}
	return ""
}

var (
	actions   = map[string]func(*script, *args){}
	questions = map[string]func(*script, *args) string{}
)

func (s *script) dispatch(verb string, words []string) (output string) {
	a := &args{t: s.t, words: slices.Clone(words), line: verb + " " + strings.Join(words, " ")}
	if s.consortium == nil && verb != "network" {
		s.t.Fatal("a script begins with `network` or `scene`")
	} else if act, isAction := actions[verb]; isAction {
		act(s, a)
	} else if ask, isQuestion := questions[verb]; isQuestion {
		output = ask(s, a)
	} else {
		s.t.Fatalf("there is no command %q", verb)
	}
	if len(a.words) > 0 {
		s.t.Fatalf("%s does not know %q", verb, a.words)
	}
	return output
}

// args are the words after a command. Each is taken out when it is read, so that a mistyped one is left over and fails the script.
type args struct {
	t     *testing.T
	line  string
	words []string
}

func (a *args) take(selects func(string) bool) (string, bool) {
	i := slices.IndexFunc(a.words, selects)
	if i < 0 {
		return "", false
	}
	word := a.words[i]
	a.words = slices.Delete(a.words, i, i+1)
	return word, true
}

// next returns the first word that is left.
func (a *args) next() string {
	word, isThere := a.take(func(string) bool { return true })
	if !isThere {
		a.t.Fatal("an argument is missing")
	}
	return word
}

func (a *args) nextList() []string { return listOf(a.next()) }

func (a *args) flag(name string) bool {
	_, isSet := a.take(func(word string) bool { return word == name })
	return isSet
}

// option returns the value of NAME=VALUE, or "".
func (a *args) option(name string) string {
	word, _ := a.take(func(word string) bool { return strings.HasPrefix(word, name+"=") })
	return strings.TrimPrefix(word, name+"=")
}

func (a *args) list(name string) []string { return listOf(a.option(name)) }

func (a *args) number(name string, otherwise uint64) uint64 {
	return a.parse(cmp.Or(a.option(name), fmt.Sprint(otherwise)))
}

func (a *args) parse(text string) uint64 {
	number, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		a.t.Fatal(err)
	}
	return number
}

func listOf(text string) []string {
	if text == "" {
		return nil
	}
	return strings.Split(text, ",")
}

// choice returns the entry of a table that a word names.
func choice[T any](t *testing.T, word string, table map[string]T) T {
	value, isKnown := table[word]
	if !isKnown {
		t.Fatalf("want one of %q, got %q", slices.Sorted(maps.Keys(table)), word)
	}
	return value
}
