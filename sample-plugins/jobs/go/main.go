// Does the job that a message's property `job` names, and puts the result on `jobs.out`.
package main

import (
	"fmt"

	"oncue"
	_ "oncue/transport"
)

var jobs = map[string]func(*oncue.Message) (result any, err error){
	"enrich": enrich,
	"sql":    book,
	"s3":     upload,
	"jwt":    verify,
}

func main() {
	oncue.Handle(func(message *oncue.Message) error {
		name := message.Metadata().Properties["job"]
		job, isKnown := jobs[name]
		if !isKnown {
			return oncue.Reject("there is no job %q", name)
		}
		result, err := job(message)
		if err != nil {
			return err
		}
		return oncue.Put("jobs.out", result)
	})
}

// setting returns a value of the configuration. It panics if the manifest lacks it.
func setting(name string) string {
	value, found, err := oncue.Config(name)
	if !found {
		panic(fmt.Sprintf("the setting %q is missing (error: %v)", name, err))
	}
	return value
}
