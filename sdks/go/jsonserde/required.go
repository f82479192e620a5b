package jsonserde

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/google/jsonschema-go/jsonschema"
)

// checkRequired refuses valid JSON that lacks a required value, for which encoding/json would give a handler a zero.
func checkRequired(schema *jsonschema.Schema, data []byte) error {
	tokens := jsontext.NewDecoder(bytes.NewBuffer(data), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	if tokens.PeekKind() == 'n' && !allowsNull(schema) {
		return errors.New("it is null")
	}
	return checkValue(schema, tokens)
}

func allowsNull(schema *jsonschema.Schema) bool {
	if schema == nil || (schema.Type == "" && len(schema.Types) == 0) {
		return true
	}
	return schema.Type == "null" || slices.Contains(schema.Types, "null")
}

// checkValue reads the next value. Its schema may be nil.
func checkValue(schema *jsonschema.Schema, tokens *jsontext.Decoder) error {
	kind := tokens.PeekKind()
	if schema == nil || (kind != '{' && kind != '[') {
		return tokens.SkipValue()
	}
	if _, err := tokens.ReadToken(); err != nil {
		return err
	}
	if kind == '{' {
		if err := checkFields(schema, tokens); err != nil {
			return err
		}
	}
	for kind == '[' && tokens.PeekKind() != ']' {
		if err := checkValue(schema.Items, tokens); err != nil {
			return err
		}
	}
	_, err := tokens.ReadToken()
	return err
}

// checkFields reads up to the end of an object.
func checkFields(schema *jsonschema.Schema, tokens *jsontext.Decoder) error {
	missing := slices.DeleteFunc(slices.Clone(schema.Required), func(name string) bool {
		return schema.Properties[name] != nil && allowsNull(schema.Properties[name])
	})
	for tokens.PeekKind() != '}' {
		token, err := tokens.ReadToken()
		if err != nil {
			return err
		}
		name, field := fieldOf(schema, token.String())
		if at := slices.Index(missing, name); at >= 0 && tokens.PeekKind() != 'n' {
			missing = slices.Delete(missing, at, at+1)
		}
		if err := checkValue(field, tokens); err != nil {
			return err
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("the field %q is missing", missing[0])
	}
	return nil
}

// fieldOf matches a name as encoding/json does: exactly, or else in any case.
func fieldOf(schema *jsonschema.Schema, written string) (string, *jsonschema.Schema) {
	if field := schema.Properties[written]; field != nil {
		return written, field
	}
	for name, field := range schema.Properties {
		if strings.EqualFold(name, written) {
			return name, field
		}
	}
	return written, schema.AdditionalProperties
}
