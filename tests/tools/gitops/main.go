// Command gitopshealth prints how Flux and Argo CD assess the object on its standard input.
//
//	gitopshealth SCRIPT < object.json
//
// The output is one line: the result of kstatus, then the status and the message that the health
// check in the Lua file SCRIPT returns.
package main

import (
	"fmt"
	"io"
	"log"
	"os"

	lua "github.com/yuin/gopher-lua"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/cli-utils/pkg/kstatus/status"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: gitopshealth SCRIPT < object.json")
	}
	text, err := io.ReadAll(os.Stdin)
	check(err)
	var object unstructured.Unstructured
	check(object.UnmarshalJSON(text))
	result, err := status.Compute(&object)
	check(err)

	// By default, Argo CD gives a script only a few libraries, and not the one for strings.
	state := lua.NewState(lua.Options{SkipOpenLibs: true})
	lua.OpenBase(state)
	state.SetTop(0)
	state.SetGlobal("obj", toLua(state, object.Object))
	check(state.DoFile(os.Args[1]))
	health := state.CheckTable(1)
	fmt.Println(result.Status, health.RawGetString("status"), health.RawGetString("message"))
}

func toLua(state *lua.LState, value any) lua.LValue {
	switch value := value.(type) {
	case bool:
		return lua.LBool(value)
	case int64:
		return lua.LNumber(value)
	case float64:
		return lua.LNumber(value)
	case string:
		return lua.LString(value)
	case []any:
		table := state.NewTable()
		for _, item := range value {
			table.Append(toLua(state, item))
		}
		return table
	case map[string]any:
		table := state.NewTable()
		for key, item := range value {
			table.RawSetString(key, toLua(state, item))
		}
		return table
	}
	return lua.LNil
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
