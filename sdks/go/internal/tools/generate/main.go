// Command generate writes the stubs and the reasons of the SDK: generate CHECKOUT OUT PLUGIN...
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"go/format"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/pluginpb"
)

const module = "geminga.io/sdks/go"

// The .proto files name no Go package: these are the packages of their directories.
var packages = [][2]string{{"geminga/v1", "gemingav1"}, {"geminga/admin/v1", "adminv1"}}

func main() {
	log.SetFlags(0)
	if len(os.Args) < 4 {
		log.Fatal("usage: generate CHECKOUT OUT PLUGIN...")
	}
	checkout, out := os.Args[1], os.Args[2]
	if err := errors.Join(stubs(checkout, out, os.Args[3:]), reasons(checkout, out)); err != nil {
		log.Fatal(err)
	}
}

func stubs(checkout, out string, plugins []string) error {
	root := filepath.Join(checkout, "proto", "proto")
	request := &pluginpb.CodeGeneratorRequest{}
	options := []string{"module=" + module}
	for _, p := range packages {
		paths, err := filepath.Glob(filepath.Join(root, p[0], "*.proto"))
		if err != nil {
			return err
		}
		for _, path := range paths {
			name := p[0] + "/" + filepath.Base(path)
			request.FileToGenerate = append(request.FileToGenerate, name)
			options = append(options, fmt.Sprintf("M%s=%s/%s", name, module, p[1]))
		}
	}
	request.Parameter = new(strings.Join(options, ","))
	compiler := protocompile.Compiler{
		Resolver:       protocompile.WithStandardImports(&protocompile.SourceResolver{ImportPaths: []string{root}}),
		SourceInfoMode: protocompile.SourceInfoStandard,
	}
	files, err := compiler.Compile(context.Background(), request.FileToGenerate...)
	if err != nil {
		return err
	}
	added := map[string]bool{}
	var add func(protoreflect.FileDescriptor)
	add = func(file protoreflect.FileDescriptor) { // plugins want imports first
		if added[file.Path()] {
			return
		}
		added[file.Path()] = true
		for i := range file.Imports().Len() {
			add(file.Imports().Get(i).FileDescriptor)
		}
		request.ProtoFile = append(request.ProtoFile, protodesc.ToFileDescriptorProto(file))
	}
	for _, file := range files {
		add(file)
	}
	for _, plugin := range plugins {
		if err := run(plugin, request, out); err != nil {
			return fmt.Errorf("%s: %w", plugin, err)
		}
	}
	return nil
}

func run(plugin string, request *pluginpb.CodeGeneratorRequest, out string) error {
	input, err := proto.Marshal(request)
	if err != nil {
		return err
	}
	command := exec.Command(plugin)
	command.Stdin, command.Stderr = bytes.NewReader(input), os.Stderr
	output, err := command.Output()
	if err != nil {
		return err
	}
	var response pluginpb.CodeGeneratorResponse
	if err := proto.Unmarshal(output, &response); err != nil {
		return err
	}
	if response.Error != nil {
		return errors.New(response.GetError())
	}
	for _, file := range response.File {
		if err := write(filepath.Join(out, file.GetName()), []byte(file.GetContent())); err != nil {
			return err
		}
	}
	return nil
}

func reasons(checkout, out string) error {
	page, err := os.ReadFile(filepath.Join(checkout, "docs", "reference", "errors.md"))
	if err != nil {
		return err
	}
	retries := map[string]string{
		"safe: nothing happened":                          "RetrySafe",
		"will be refused again":                           "RetryNever",
		"only under the same producer name and sequences": "RetrySameSequence",
	}
	var constants, table strings.Builder
	for line := range strings.Lines(string(page)) {
		if !strings.HasPrefix(line, "| `") {
			continue
		}
		cells := strings.Split(strings.Trim(line, "| \n"), " | ")
		if len(cells) != 5 || retries[cells[2]] == "" {
			return fmt.Errorf("docs/reference/errors.md: cannot read %q", line)
		}
		text, name := strings.Trim(cells[0], "`"), "Reason"
		for word := range strings.SplitSeq(text, "_") {
			name += word[:1] + strings.ToLower(word[1:])
		}
		fmt.Fprintf(&constants, "// %s: %s\n%s Reason = %q\n", name, cells[3], name, text)
		fmt.Fprintf(&table, "%s: {codes.%s, %s, %q, %q},\n", name, cells[1], retries[cells[2]], cells[3], cells[4])
	}
	source, err := format.Source(fmt.Appendf(nil, `// Code generated from docs/reference/errors.md by scripts/sdks/go generate. DO NOT EDIT.

package geminga

import "google.golang.org/grpc/codes"

// The reasons for which a server refuses. Each is a target for errors.Is.
const (
%s)

var reasons = map[Reason]reasonFacts{
%s}
`, &constants, &table))
	if err != nil {
		return err
	}
	return write(filepath.Join(out, "reasons.gen.go"), source)
}

func write(path string, content []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, content, 0o644)
}
