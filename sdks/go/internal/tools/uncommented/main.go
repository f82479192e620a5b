// Command uncommented fails if a package, or one of its public types, functions, methods, constants or variables, has no comment:
// uncommented DIRECTORY...
package main

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/doc"
	"go/parser"
	"go/token"
	"log"
	"os"
	"path/filepath"
)

func main() {
	log.SetFlags(0)
	found := 0
	for _, directory := range os.Args[1:] {
		documented, err := read(directory)
		if err != nil {
			log.Fatal(err)
		}
		for _, name := range uncommented(documented) {
			fmt.Fprintf(os.Stderr, "%s: %s has no comment\n", directory, name)
			found++
		}
	}
	if found > 0 {
		os.Exit(1)
	}
}

func read(directory string) (*doc.Package, error) {
	listed, err := build.ImportDir(directory, 0)
	if err != nil {
		return nil, err
	}
	positions := token.NewFileSet()
	var files []*ast.File
	for _, name := range listed.GoFiles {
		file, err := parser.ParseFile(positions, filepath.Join(directory, name), nil, parser.ParseComments)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	return doc.NewFromFiles(positions, files, listed.Name)
}

func uncommented(p *doc.Package) (names []string) {
	need := func(comment, name string) {
		if comment == "" {
			names = append(names, name)
		}
	}
	members := func(functions []*doc.Func, values []*doc.Value) {
		for _, f := range functions {
			if f.Recv == "" || (f.Name != "Error" && f.Name != "String") { // their interfaces explain these
				need(f.Doc, f.Name)
			}
		}
		for _, group := range values {
			for _, spec := range group.Decl.Specs {
				value := spec.(*ast.ValueSpec)
				need(group.Doc+value.Doc.Text()+value.Comment.Text(), value.Names[0].Name)
			}
		}
	}
	need(p.Doc, "the package")
	members(p.Funcs, append(p.Consts, p.Vars...))
	for _, t := range p.Types {
		need(t.Doc, t.Name)
		members(append(t.Funcs, t.Methods...), append(t.Consts, t.Vars...))
	}
	return names
}
