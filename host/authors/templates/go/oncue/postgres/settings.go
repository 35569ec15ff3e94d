package postgres

import (
	"context"
	"database/sql/driver"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"oncue/internal/abi"
)

// This file detects that a connection's setting no longer applies, because another connection has
// overwritten it in the session that they share, or because its unit of work has ended. Only
// statements and their parameters are read, so a change inside a stored function goes unnoticed.

// unknownName is the name of a setting that cannot be identified, and so may be any setting.
const unknownName = "*"

var unknownValues int

// unknownValue returns a value that equals no other.
func unknownValue() string {
	unknownValues++
	return "\x00" + strconv.Itoa(unknownValues)
}

type settingChange struct {
	name, value string // The value is empty for a reset.
	isLocal     bool
}

type setting struct {
	database, name, value string
	call                  uint64 // The value of abi.HandlerCalls when the setting was made.
}

// isExpired reports whether the host has reset the setting, because its unit of work has ended.
func (s setting) isExpired() bool { return s.call != abi.HandlerCalls }

// The latest change of each setting in each database, with the most recent change last.
var latestSettings []setting

// withSetting returns a copy of a list, in which a change replaces the setting's earlier value.
func withSetting(list []setting, change setting) []setting {
	isOld := func(it setting) bool {
		return it.database == change.database && it.name == change.name
	}
	return append(slices.DeleteFunc(slices.Clone(list), isOld), change)
}

func (c *conn) sharedSettings() []setting {
	isForeign := func(it setting) bool { return it.isExpired() || !c.mayShare(it.database) }
	return slices.DeleteFunc(slices.Clone(latestSettings), isForeign)
}

func valueOf(list []setting, name string) (value string) {
	for _, it := range list {
		if it.name == name && !it.isExpired() {
			value = it.value
		}
	}
	return value
}

// isLost reports whether the host has reset a setting that did not have its default value.
func (s setting) isLost() bool { return s.isExpired() && s.value != "" }

// ResetSession makes the pool replace a connection that has lost a setting, so that a connector
// which prepares its connections runs again.
func (c *conn) ResetSession(context.Context) error {
	if slices.ContainsFunc(c.settings, setting.isLost) {
		return driver.ErrBadConn
	}
	return nil
}

// checkSettings returns an error if a setting that c made no longer applies, unless it is about to
// be changed.
func (c *conn) checkSettings(changes []settingChange) error {
	for _, expected := range c.settings {
		isSame := func(it settingChange) bool { return it.name == expected.name }
		if slices.ContainsFunc(changes, isSame) {
			continue
		}
		if expected.isLost() {
			return fmt.Errorf("this connection's setting %q ended with an earlier unit of work; "+
				"set it again for each message, or use a new connection: %w",
				expected.name, driver.ErrBadConn)
		}
		if !expected.isExpired() && valueOf(c.sharedSettings(), expected.name) != expected.value {
			return fmt.Errorf("another connection has changed the setting %q, and all connections "+
				"to a database share one session; set it again on this connection (if these are "+
				"two databases, open both by name)", expected.name)
		}
	}
	return nil
}

func (c *conn) recordSetting(change settingChange) {
	switch change.name {
	case "authorization":
		c.recordSetting(settingChange{"role", "", change.isLocal})
	case "all":
		for _, it := range append(c.sharedSettings(), c.settings...) {
			// RESET ALL keeps the role and the session authorization.
			if it.name != "role" && it.name != "authorization" {
				c.publishSetting(it.name, "", true)
			}
		}
		return
	}
	// Other connections can no longer rely on a setting that this change may have affected.
	for _, it := range c.sharedSettings() {
		if change.name == it.name || change.name == unknownName || it.name == unknownName {
			before := valueOf(c.sharedSettings(), it.name)
			isOwn := valueOf(c.settings, it.name) == before
			c.publishSetting(it.name, unknownValue(), isOwn && before != "")
			isReset := func(s setting) bool { return isOwn && s.name == it.name && s.value == "" }
			c.settings = slices.DeleteFunc(slices.Clone(c.settings), isReset)
		}
	}
	if !change.isLocal {
		c.publishSetting(change.name, change.value, true)
	}
}

func (c *conn) publishSetting(name, value string, isExpected bool) {
	change := setting{c.database, name, value, abi.HandlerCalls}
	latestSettings = slices.DeleteFunc(withSetting(latestSettings, change), setting.isExpired)
	if isExpected {
		c.settings = withSetting(c.settings, change)
	}
}

// restoreSettings forgets the changes that were made in a transaction.
func (t transaction) restoreSettings() {
	isShared := func(it setting) bool { return t.conn.mayShare(it.database) }
	latestSettings = append(slices.DeleteFunc(latestSettings, isShared), t.sharedBefore...)
	t.conn.settings = t.ownBefore
}

func isOneOf(word string, choices ...string) bool {
	return slices.Contains(choices, strings.ToLower(word))
}

func isOutsideWord(it rune) bool {
	return it != '_' && (it < '0' || it > '9') && (it < 'a' || it > 'z') && (it < 'A' || it > 'Z')
}

// isStatementWith reports whether a statement is the given command and contains one of the words.
func isStatementWith(text, command string, choices ...string) bool {
	words := strings.FieldsFunc(withoutLeadingComments(text), isOutsideWord)
	isChoice := func(it string) bool { return isOneOf(it, choices...) }
	return len(words) > 0 && isOneOf(words[0], command) && slices.ContainsFunc(words, isChoice)
}

// mayUseTables reports whether a statement that changes settings may also read or write a table.
func mayUseTables(text string) bool {
	words := strings.FieldsFunc(withoutLeadingComments(text), isOutsideWord)
	return !isOneOf(words[0], "set", "reset", "select") || isStatementWith(text, "select", "from")
}

func newChange(name, value string, isLocal bool) settingChange {
	switch name = strings.ToLower(name); {
	case name == "schema":
		name = "search_path"
	case name == "time":
		name = "timezone"
	case name == "session_authorization":
		name = "authorization"
	case name == "role" && isOneOf(value, "none"):
		value = ""
	case strings.ContainsFunc(strings.ReplaceAll(name, ".", ""), isOutsideWord),
		strings.HasSuffix(name, "."), strings.HasPrefix(value, "."):
		name, value = unknownName, unknownValue()
	}
	return settingChange{name, value, isLocal || name == "transaction"}
}

// settingChanges returns the settings that a statement changes.
func settingChanges(text string, args []driver.NamedValue) (changes []settingChange) {
	if !strings.Contains(strings.ToLower(text), "set") {
		return nil
	}
	isSeparator := func(it rune) bool { return it <= ' ' || strings.ContainsRune(`=,;()'"`, it) }
	text = withoutLeadingComments(text)
	spaced := strings.NewReplacer("/*", " /*", "--", " --").Replace(text)
	words := strings.FieldsFunc(spaced, isSeparator)
	skip := func(choices ...string) bool {
		isFound := len(words) > 0 && isOneOf(words[0], choices...)
		if isFound {
			words = words[1:]
		}
		return isFound
	}
	if skip("set", "reset") {
		isLocal := skip("local")
		if skip("session"); skip("constraints") || len(words) == 0 {
			return nil
		}
		name := words[0]
		words = words[1:]
		skip("to", "zone")
		if !strings.Contains(text, "'") {
			skip("default")
		}
		return []settingChange{newChange(name, strings.Join(words, " "), isLocal)}
	}
	if isStatementWith(text, "do", "set", "reset") {
		changes = append(changes, settingChange{name: unknownName, isLocal: true})
	}
	const function = "set_config"
	for start, end := 1, 1+len(function); end < len(text); start, end = start+1, end+1 {
		if !isOutsideWord(rune(text[start-1])) || !strings.EqualFold(text[start:end], function) {
			continue
		}
		rest := withoutLeadingComments(strings.TrimPrefix(text[end:], `"`))
		rest, isCall := strings.CutPrefix(rest, "(")
		if !isCall {
			continue
		}
		if found := callArguments(rest, args); len(found) == 3 {
			isLocal := isOneOf(found[2], "true", "t", "on")
			changes = append(changes, newChange(found[0], found[1], isLocal))
		} else {
			changes = append(changes, settingChange{name: unknownName, value: unknownValue()})
		}
	}
	return changes
}

// callArguments returns the values in the text that follows a call's opening parenthesis.
func callArguments(text string, args []driver.NamedValue) (found []string) {
	depth, start, isQuoted := 0, 0, false
	for at, it := range text {
		switch {
		case it == '\'':
			isQuoted = !isQuoted
		case isQuoted:
		case it == '(':
			depth++
		case it == ')' && depth > 0:
			depth--
		case it == ')':
			return append(found, constantOf(text[start:at], args))
		case it == ',' && depth == 0:
			found, start = append(found, constantOf(text[start:at], args)), at+1
		}
	}
	return nil
}

// constantOf returns the value of a literal or a parameter, and otherwise an unknown value.
func constantOf(argument string, args []driver.NamedValue) string {
	argument = strings.TrimSpace(argument)
	if value, cast, _ := strings.Cut(argument, "::"); !strings.ContainsFunc(cast, isOutsideWord) {
		argument = value
	}
	if parts := strings.Split(argument, "'"); len(parts) == 3 && parts[0]+parts[2] == "" {
		return parts[1]
	}
	digits, isParameter := strings.CutPrefix(argument, "$")
	if number, _ := strconv.Atoi(digits); isParameter && number >= 1 && number <= len(args) {
		return fmt.Sprint(args[number-1].Value)
	}
	if isOneOf(argument, "true", "false") {
		return argument
	}
	return unknownValue()
}

func withoutLeadingComments(text string) string {
	for depth := 0; text != ""; {
		switch {
		case strings.HasPrefix(text, "/*"):
			depth, text = depth+1, text[2:]
		case depth > 0 && strings.HasPrefix(text, "*/"):
			depth, text = depth-1, text[2:]
		case depth > 0 || text[0] <= ' ' || text[0] == ';':
			text = text[1:]
		case strings.HasPrefix(text, "--"):
			_, text, _ = strings.Cut(text, "\n")
		default:
			return text
		}
	}
	return ""
}
