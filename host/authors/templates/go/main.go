// Greets: each message is a name, and the greeting goes to the queue `{{name}}.out`.
package main

import "oncue"

func main() {
	oncue.HandleText(func(name string) error {
		if name == "" {
			return oncue.Reject("the name is empty")
		}
		return oncue.Put("{{name}}.out", "hello "+name)
	})
}
