package postgres

import (
	"database/sql/driver"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"oncue/internal/abi"
)

// This file detects that one connection has overwritten another's setting in the session that they
// share. Only the text of statements is read, so a change inside a stored function goes unnoticed.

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
		return it.isExpired() || (it.database == change.database && it.name == change.name)
	}
	return append(slices.DeleteFunc(slices.Clone(list), isOld), change)
}

func (c *conn) sharedSettings() []setting {
	isForeign := func(it setting) bool { return it.isExpired() || !c.mayShare(it.database) }
	return slices.DeleteFunc(slices.Clone(latestSettings), isForeign)
}

// checkSettings returns an error if another connection has changed a setting that c made.
func (c *conn) checkSettings() error {
	for _, expected := range c.settings {
		var actual string
		for _, it := range c.sharedSettings() {
			if it.name == expected.name {
				actual = it.value
			}
		}
		if !expected.isExpired() && actual != expected.value {
			return fmt.Errorf("another connection has changed the setting %q, and all connections "+
				"to a database share one session; set it again on this connection (if these are "+
				"two databases, open both by name)", expected.name)
		}
	}
	return nil
}

func (c *conn) recordSetting(name, value string) {
	switch name = strings.ToLower(name); name {
	case "schema":
		name = "search_path"
	case "time":
		name = "timezone"
	case "all":
		for _, it := range c.sharedSettings() {
			// RESET ALL keeps the role and the session authorization.
			if it.name != "role" && it.name != "authorization" {
				c.recordSetting(it.name, "")
			}
		}
		return
	}
	change := setting{c.database, name, value, abi.HandlerCalls}
	c.settings, latestSettings = withSetting(c.settings, change), withSetting(latestSettings, change)
}

// restoreSettings forgets the changes that were made in a transaction.
func (t transaction) restoreSettings() {
	isShared := func(it setting) bool { return t.conn.mayShare(it.database) }
	latestSettings = append(slices.DeleteFunc(latestSettings, isShared), t.sharedBefore...)
	t.conn.settings = t.ownBefore
}

// settingChanges returns the session settings that a statement changes. RESET gives an empty value.
func settingChanges(text string, args []driver.NamedValue) (changes []setting) {
	if !strings.Contains(strings.ToLower(text), "set") {
		return nil
	}
	isSeparator := func(it rune) bool { return it <= ' ' || strings.ContainsRune(`=,;()'"`, it) }
	words := strings.FieldsFunc(withoutLeadingComments(text), isSeparator)
	skip := func(choices ...string) bool {
		isFound := len(words) > 0 && slices.Contains(choices, strings.ToLower(words[0]))
		if isFound {
			words = words[1:]
		}
		return isFound
	}
	if skip("set", "reset") {
		if skip("session"); skip("local", "constraints") || len(words) == 0 {
			return nil
		}
		name := words[0]
		words = words[1:]
		skip("to", "zone")
		return []setting{{name: name, value: strings.Join(words, " ")}}
	}
	start := 0 // The index of the first argument of set_config, or 0 outside such a call.
	for index, word := range words {
		switch word = strings.ToLower(word); {
		case strings.HasSuffix(word, "set_config"):
			start = index + 1
		case start > 0 && index > start && word == "false":
			value := strings.Join(words[start+1:index], " ")
			changes, start = append(changes, setting{name: words[start], value: value}), 0
		case start > 0 && word[0] == '$':
			digits, _, _ := strings.Cut(word[1:], ":")
			if number, _ := strconv.Atoi(digits); number >= 1 && number <= len(args) {
				words[index] = fmt.Sprint(args[number-1].Value)
			}
		}
	}
	return changes
}

func withoutLeadingComments(text string) string {
	for {
		switch text = strings.TrimSpace(text); {
		case strings.HasPrefix(text, "--"):
			_, text, _ = strings.Cut(text, "\n")
		case strings.HasPrefix(text, "/*"):
			_, text, _ = strings.Cut(text, "*/")
		default:
			return text
		}
	}
}
