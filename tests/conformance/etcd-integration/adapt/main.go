// Command adapt changes a copy of etcd's module `tests`, so that the suite `integration` starts its
// members as processes. Its argument is the directory of the copy.
//
// A declaration that is missing is an error, so a new version of the suite cannot silently test the
// embedded server again.
package main

import (
	"bytes"
	_ "embed"
	"fmt"
	"go/ast"
	"go/format"
	"go/parser"
	"go/token"
	"log"
	"os"
	"path"
	"slices"
	"strconv"
)

//go:embed launch.go
var launch []byte

// Files whose tests cannot run against a process.
var removedFiles = []string{
	// It tests a library for clients, in a module of its own.
	"integration/cache_test.go",
	// Its tests call the corruption checker of the server. The suite `e2e` tests the checks.
	"integration/corrupt_test.go",
	// These embed etcd without the framework, or start no member.
	"integration/tracing_test.go",
	"integration/utl_wal_version_test.go",
	"integration/testing_test.go",
}

// Functions that use the server's backend, notifiers or in-process client.
var removedFunctions = map[string][]string{
	"integration/member_test.go":               {"TestRemoveMember", "checkMemberCount"},
	"integration/v3_leadership_test.go":        {"TestFirstCommitNotification", "checkFirstCommitNotification"},
	"integration/clientv3/maintenance_test.go": {"TestMaintenanceSnapshotFromServerClient"},
}

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 {
		log.Fatal("usage: adapt DIRECTORY")
	}
	check(os.Chdir(os.Args[1]))
	for _, name := range removedFiles {
		check(os.Remove(name))
	}
	for name, functions := range removedFunctions {
		edit(name, func(file *ast.File) {
			for _, function := range functions {
				remove(file, find(file, "", function))
			}
		})
	}
	edit("framework/integration/cluster.go", func(file *ast.File) {
		remove(file, find(file, "Member", "Launch"))
		find(file, "", "MustNewMember").Name.Name = "originalMustNewMember"
		changeMember(file)
	})
	source := bytes.TrimPrefix(launch, []byte("//go:build ignore\n"))
	check(os.WriteFile("framework/integration/launch.go", source, 0o644))
}

// edit rewrites a file, without its comments and the imports that the change leaves unused.
func edit(name string, change func(*ast.File)) {
	log.SetPrefix(name + ": ")
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, name, nil, parser.SkipObjectResolution)
	check(err)
	before := qualifiers(file)
	change(file)
	after := qualifiers(file)
	for _, declaration := range file.Decls {
		if imports, ok := declaration.(*ast.GenDecl); ok && imports.Tok == token.IMPORT {
			imports.Specs = slices.DeleteFunc(imports.Specs, func(spec ast.Spec) bool {
				name := importName(spec.(*ast.ImportSpec))
				return before[name] && !after[name]
			})
		}
	}
	var text bytes.Buffer
	check(format.Node(&text, positions, file))
	check(os.WriteFile(name, text.Bytes(), 0o644))
}

// changeMember gives the struct `Member` the fields of launch.go.
func changeMember(file *ast.File) {
	changed := false
	for node := range ast.Preorder(file) {
		spec, ok := node.(*ast.TypeSpec)
		if !ok || spec.Name.Name != "Member" {
			continue
		}
		fields := spec.Type.(*ast.StructType).Fields
		for _, field := range fields.List {
			if len(field.Names) == 1 && field.Names[0].Name == "Server" {
				field.Type = &ast.StarExpr{X: ast.NewIdent("processServer")}
				changed = true
			}
		}
		request := ast.Field{Names: []*ast.Ident{ast.NewIdent("request")}, Type: ast.NewIdent("MemberConfig")}
		fields.List = append(fields.List, &request)
	}
	if !changed {
		missing("Member.Server")
	}
}

// find returns a method of a pointer to `receiver`, or a function if that is empty.
func find(file *ast.File, receiver, name string) *ast.FuncDecl {
	for _, declaration := range file.Decls {
		function, ok := declaration.(*ast.FuncDecl)
		if ok && function.Name.Name == name && receiverOf(function) == receiver {
			return function
		}
	}
	missing(name)
	return nil
}

func receiverOf(function *ast.FuncDecl) string {
	if function.Recv == nil {
		return ""
	}
	if pointer, ok := function.Recv.List[0].Type.(*ast.StarExpr); ok {
		return fmt.Sprint(pointer.X)
	}
	return fmt.Sprint(function.Recv.List[0].Type)
}

func remove(file *ast.File, function *ast.FuncDecl) {
	file.Decls = slices.DeleteFunc(file.Decls, func(other ast.Decl) bool { return other == function })
}

// qualifiers returns the names in front of a dot, which include those of the packages in use.
func qualifiers(file *ast.File) map[string]bool {
	names := map[string]bool{}
	for node := range ast.Preorder(file) {
		if selector, ok := node.(*ast.SelectorExpr); ok {
			if name, ok := selector.X.(*ast.Ident); ok {
				names[name.Name] = true
			}
		}
	}
	return names
}

func importName(spec *ast.ImportSpec) string {
	if spec.Name != nil {
		return spec.Name.Name
	}
	imported, err := strconv.Unquote(spec.Path.Value)
	check(err)
	return path.Base(imported)
}

func missing(name string) {
	log.Fatalf("%s is not declared; change tests/conformance/etcd-integration/adapt for this version", name)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
