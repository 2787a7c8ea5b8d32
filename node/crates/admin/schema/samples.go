package main

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"reflect"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/cbor"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/kubernetes/scheme"
)

// filling has the structs around the current value. Some of them contain themselves.
var filling = map[reflect.Type]bool{}

// fill sets every pointer, list and map. The scalars stay zero if isZero, and otherwise depend on
// the name of their field, so that a wrong field number gives a wrong value.
func fill(value reflect.Value, name string, isZero bool) {
	var special any
	switch value.Interface().(type) {
	case metav1.Time:
		special = metav1.NewTime(time.Unix(1_700_000_000+int64(len(name)), 0))
	case metav1.MicroTime:
		special = metav1.NewMicroTime(time.Unix(1_700_000_000, 120_000))
	case metav1.FieldsV1:
		var fields metav1.FieldsV1
		check(json.Unmarshal([]byte(`{"f:spec":{".":{}}}`), &fields))
		special = fields
	case runtime.RawExtension:
		special = runtime.RawExtension{Raw: []byte(`{"a":[1,"b"]}`)}
	case resource.Quantity:
		special = resource.MustParse("1500Mi")
	case intstr.IntOrString:
		special = []intstr.IntOrString{intstr.FromInt32(80), intstr.FromString("25%")}[len(name)%2]
	case metav1.TypeMeta:
		return
	}
	if special != nil {
		if !isZero {
			value.Set(reflect.ValueOf(special))
		}
		return
	}
	fillByKind(value, name, isZero)
}

func fillByKind(value reflect.Value, name string, isZero bool) {
	goType := value.Type()
	element := func(goType reflect.Type) reflect.Value {
		element := reflect.New(goType).Elem()
		fill(element, name, isZero)
		return element
	}
	switch kind := goType.Kind(); {
	case (kind == reflect.Pointer || kind == reflect.Slice) && filling[goType.Elem()]:
	case kind == reflect.Pointer:
		value.Set(element(goType.Elem()).Addr())
	case kind == reflect.Slice:
		value.Set(reflect.Append(value, element(goType.Elem())))
	case kind == reflect.Map:
		value.Set(reflect.MakeMap(goType))
		value.SetMapIndex(reflect.ValueOf("key").Convert(goType.Key()), element(goType.Elem()))
	case kind == reflect.Struct:
		filling[goType] = true
		defer delete(filling, goType)
		for field, inner := range value.Fields() {
			if field.IsExported() {
				fill(inner, field.Name, isZero)
			}
		}
	case isZero:
	case kind == reflect.String:
		value.SetString(name)
	case kind == reflect.Bool:
		value.SetBool(true)
	case kind == reflect.Uint8:
		value.SetUint(0xfe)
	default:
		value.SetInt(int64(len(name)) - 9)
	}
}

// samples returns a line for each object, as the API server stores it and as it serves it in JSON.
func samples(kinds []kind) []byte {
	var file bytes.Buffer
	compressor, err := gzip.NewWriterLevel(&file, gzip.BestCompression)
	check(err)
	write := func(kind kind, isZero bool, serializer runtime.Encoder) {
		object := reflect.New(kind.goType)
		fill(object.Elem(), "", isZero)
		typed := object.Interface().(runtime.Object)
		typed.GetObjectKind().SetGroupVersionKind(kind.name)
		stored, err := runtime.Encode(serializer, typed)
		check(err)
		check(json.NewEncoder(compressor).Encode(map[string]any{"stored": stored, "json": typed}))
	}
	for _, kind := range kinds {
		for _, isZero := range []bool{false, true} {
			write(kind, isZero, protobuf.NewSerializer(scheme.Scheme, scheme.Scheme))
		}
		if kind.name.Kind == "Service" {
			write(kind, false, cbor.NewSerializer(scheme.Scheme, scheme.Scheme))
		}
	}
	check(compressor.Close())
	return file.Bytes()
}
