package jsonserde

import (
	"encoding/json"
	"reflect"

	"github.com/google/jsonschema-go/jsonschema"
)

// schemasOf returns the schema of the values that are read, and that of those that are written, in which no slice is null. A reader
// whose lists cannot be null, as with Pulsar's typed clients, would be refused the first.
func schemasOf(of reflect.Type) (read, written *jsonschema.Schema, err error) {
	// The library describes these as lists of numbers.
	options := &jsonschema.ForOptions{TypeSchemas: map[reflect.Type]*jsonschema.Schema{
		reflect.TypeFor[[]byte]():          {Types: []string{"null", "string"}, ContentEncoding: "base64"},
		reflect.TypeFor[json.RawMessage](): {},
	}}
	if read, err = jsonschema.ForType(of, options); err != nil {
		return nil, nil, err
	}
	options.TypeSchemas[reflect.TypeFor[[]byte]()] = &jsonschema.Schema{Type: "string", ContentEncoding: "base64"}
	describeSlices(of, options, map[reflect.Type]bool{})
	written, err = jsonschema.ForType(of, options)
	return read, written, err
}

// describeSlices adds each slice within a type to the options, the inner ones first. Behind a pointer the library allows null again.
func describeSlices(of reflect.Type, options *jsonschema.ForOptions, seen map[reflect.Type]bool) {
	if seen[of] || options.TypeSchemas[of] != nil {
		return
	}
	seen[of] = true
	switch of.Kind() {
	case reflect.Struct:
		for field := range of.Fields() {
			describeSlices(field.Type, options, seen)
		}
	case reflect.Pointer, reflect.Array, reflect.Map:
		describeSlices(of.Elem(), options, seen)
	case reflect.Slice:
		describeSlices(of.Elem(), options, seen)
		// One without a schema is in a field that is not written.
		if items, err := jsonschema.ForType(of.Elem(), options); err == nil {
			options.TypeSchemas[of] = &jsonschema.Schema{Type: "array", Items: items}
		}
	}
}
