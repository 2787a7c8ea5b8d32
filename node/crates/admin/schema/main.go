// Writes the table with which revd decodes Kubernetes objects, and samples for its test.
//
//	go run .
//
// Kubernetes generates its protobuf schemas from its Go types. The tags of those types also give
// each field's name in JSON, which is the name that users know.
package main

import (
	"log"
	"os"
	"reflect"
	"sort"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes/scheme"
)

type kind struct {
	name   schema.GroupVersionKind
	goType reflect.Type
}

// storedKinds returns the kinds that have metadata of their own, unlike lists and options.
func storedKinds() []kind {
	var kinds []kind
	for name, goType := range scheme.Scheme.AllKnownTypes() {
		if _, found := goType.FieldByName("ObjectMeta"); found {
			kinds = append(kinds, kind{name, goType})
		}
	}
	sort.Slice(kinds, func(a, b int) bool { return kinds[a].name.String() < kinds[b].name.String() })
	return kinds
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	kinds := storedKinds()
	check(os.WriteFile("../src/kubernetes/schema.txt", table(kinds), 0o644))
	check(os.WriteFile("samples.jsonl.gz", samples(kinds), 0o644))
}
