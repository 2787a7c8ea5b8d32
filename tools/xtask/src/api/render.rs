//! Prints types so that equal types give equal text: aliases and `Self` are expanded, paths lead to
//! definitions, bounds are sorted, and generic parameters are numbered (`T0`, `'l1`).

use std::collections::{BTreeSet, HashMap};

use rustdoc_types::{
    AssocItemConstraint, AssocItemConstraintKind, Constant, Crate, FunctionHeader,
    FunctionSignature, GenericArg, GenericArgs, GenericBound, GenericParamDef, GenericParamDefKind,
    Generics, Id, ItemEnum, Path, Term, TraitBoundModifier, Type, TypeAlias, WherePredicate,
};

use super::docs::Docs;

/// Encloses the definition path of each type and trait of the workspace, so that the comparison
/// can replace the paths of definitions that have moved.
pub(super) const MARK: char = '\u{1}';

/// Prints the types of one crate, with the generic parameters that are in scope.
#[derive(Clone)]
pub(super) struct Renderer<'a> {
    docs: &'a Docs,
    krate: &'a Crate,
    /// The text for `Self` and for each generic parameter. Other lifetimes are elided.
    scope: HashMap<&'a str, String>,
    lifetimes: usize,
    types: usize,
}

impl<'a> Renderer<'a> {
    pub(super) fn new(docs: &'a Docs, krate: &'a Crate) -> Self {
        let scope = HashMap::from([("'static", "'static".to_owned())]);
        Self { docs, krate, scope, lifetimes: 0, types: 0 }
    }

    /// Adds the parameters of an item to the scope.
    pub(super) fn with(&self, generics: &'a Generics) -> Self {
        let mut inner = self.clone();
        for parameter in declared(generics) {
            let (prefix, count) = match parameter.kind {
                GenericParamDefKind::Lifetime { .. } => ("'l", &mut inner.lifetimes),
                _ => ("T", &mut inner.types),
            };
            inner.scope.insert(&parameter.name, format!("{prefix}{count}"));
            *count += 1;
        }
        inner
    }

    pub(super) fn with_self(mut self, type_: &Type) -> Self {
        self.scope.insert("Self", self.type_(type_));
        self
    }

    /// For the headers of impls, where `impl<'a> A<'a>` and `impl A<'_>` are the same.
    pub(super) fn without_lifetimes(&self) -> Self {
        let mut inner = self.clone();
        inner.scope.retain(|_, text| !text.starts_with("'l"));
        inner
    }

    pub(super) fn type_(&self, type_: &Type) -> String {
        match type_ {
            Type::ResolvedPath(path) => self.path(path),
            Type::Generic(name) => self.name(name),
            Type::Primitive(name) => name.clone(),
            Type::Tuple(types) if types.len() == 1 => format!("({},)", self.type_(&types[0])),
            Type::Tuple(types) => format!("({})", self.list(types)),
            Type::Slice(type_) => format!("[{}]", self.type_(type_)),
            Type::Array { type_, len } => format!("[{}; {}]", self.type_(type_), self.name(len)),
            Type::FunctionPointer(function) => self.function(&function.header, "", &function.sig),
            Type::ImplTrait(bounds) => format!("impl {}", self.sum(bounds)),
            Type::DynTrait(object) => {
                let traits = object.traits.iter().map(|bound| self.path(&bound.trait_));
                let lifetime = object.lifetime.as_ref().and_then(|name| self.lifetime(name));
                format!("dyn {}", join(traits.chain(lifetime).collect::<BTreeSet<_>>(), " + "))
            }
            Type::RawPointer { is_mutable, type_ } => {
                format!("*{} {}", if *is_mutable { "mut" } else { "const" }, self.type_(type_))
            }
            Type::BorrowedRef { lifetime, is_mutable, type_ } => {
                let lifetime = lifetime.as_ref().and_then(|name| self.lifetime(name));
                let mutable = is_mutable.then(|| "mut".to_owned());
                let words = lifetime.into_iter().chain(mutable).chain([self.type_(type_)]);
                format!("&{}", join(words, " "))
            }
            Type::QualifiedPath { name, args, self_type, .. } => {
                format!("<{}>::{name}{}", self.type_(self_type), self.arguments(args.as_deref()))
            }
            Type::Pat { .. } | Type::Infer => "_".to_owned(),
        }
    }

    pub(super) fn path(&self, path: &Path) -> String {
        if let Some(definition) = self.docs.find(self.krate, path.id)
            && let ItemEnum::TypeAlias(alias) = &definition.item.inner
        {
            return self.expand(definition.krate, alias, path.args.as_deref());
        }
        let name = self.definition(path.id).unwrap_or_else(|| path.path.clone());
        name + &self.arguments(path.args.as_deref())
    }

    /// The path at which an item is defined.
    pub(super) fn definition(&self, id: Id) -> Option<String> {
        let path = &self.krate.paths.get(&id)?.path;
        let text = path.join("::");
        let is_own = self.docs.crates.contains_key(&path[0]);
        Some(if is_own { format!("{MARK}{text}{MARK}") } else { text })
    }

    /// The parameters that users of an item have to supply.
    pub(super) fn parameters(&self, generics: &Generics) -> String {
        let required = declared(generics)
            .filter(|parameter| default_of(parameter).is_none())
            .map(|parameter| self.name(&parameter.name));
        angle_brackets(required.collect())
    }

    pub(super) fn function(
        &self,
        header: &FunctionHeader,
        parameters: &str,
        signature: &FunctionSignature,
    ) -> String {
        let asynchronous = if header.is_async { "async " } else { "" };
        let safety = if header.is_unsafe { "unsafe " } else { "" };
        let inputs = signature.inputs.iter().map(|(name, type_)| {
            format!("{}{}", if name == "self" { "self: " } else { "" }, self.type_(type_))
        });
        let output = self.output(signature.output.as_ref());
        format!("{asynchronous}{safety}fn{parameters}({}){output}", join(inputs, ", "))
    }

    /// What an item demands of its parameters, one bound each, whether inline or after `where`.
    pub(super) fn bounds(&self, generics: &Generics) -> BTreeSet<String> {
        let mut all = BTreeSet::new();
        let mut add = |subject: String, bounds: Vec<String>| {
            all.extend(bounds.iter().map(|bound| format!("{subject}: {bound}")));
        };
        let types = |bounds: &[GenericBound]| bounds.iter().map(|b| self.bound(b)).collect();
        let lifetimes = |names: &[String]| names.iter().map(|name| self.name(name)).collect();
        for parameter in declared(generics) {
            let bounds = match &parameter.kind {
                GenericParamDefKind::Type { bounds, .. } => types(bounds),
                GenericParamDefKind::Lifetime { outlives } => lifetimes(outlives),
                GenericParamDefKind::Const { type_, .. } => vec![self.type_(type_)],
            };
            add(self.name(&parameter.name), bounds);
        }
        for predicate in &generics.where_predicates {
            match predicate {
                WherePredicate::BoundPredicate { type_, bounds, .. } => {
                    add(self.type_(type_), types(bounds));
                }
                WherePredicate::LifetimePredicate { lifetime, outlives } => {
                    add(self.name(lifetime), lifetimes(outlives));
                }
                WherePredicate::EqPredicate { lhs, rhs } => {
                    add(self.type_(lhs), vec![self.term(rhs)]);
                }
            }
        }
        all
    }

    /// `A + B`.
    pub(super) fn sum(&self, bounds: &[GenericBound]) -> String {
        join(bounds.iter().map(|bound| self.bound(bound)).collect::<BTreeSet<_>>(), " + ")
    }

    fn bound(&self, bound: &GenericBound) -> String {
        match bound {
            GenericBound::TraitBound { trait_, modifier: TraitBoundModifier::Maybe, .. } => {
                format!("?{}", self.path(trait_))
            }
            GenericBound::TraitBound { trait_, .. } => self.path(trait_),
            GenericBound::Outlives(name) => self.lifetime(name).unwrap_or_else(|| "'_".to_owned()),
            GenericBound::Use(captures) => {
                use rustdoc_types::PreciseCapturingArg::{Lifetime, Param};
                let names = captures.iter().map(|(Lifetime(name) | Param(name))| self.name(name));
                format!("use<{}>", join(names, ", "))
            }
        }
    }

    /// The target of an alias of `krate`, with `arguments` in place of its parameters.
    fn expand(
        &self,
        krate: &'a Crate,
        alias: &'a TypeAlias,
        arguments: Option<&GenericArgs>,
    ) -> String {
        let arguments = match arguments {
            Some(GenericArgs::AngleBracketed { args, .. }) => &args[..],
            _ => &[],
        };
        let (lifetimes, others): (Vec<_>, Vec<_>) =
            arguments.iter().partition(|argument| matches!(argument, GenericArg::Lifetime(_)));
        let (mut lifetimes, mut others) = (lifetimes.into_iter(), others.into_iter());
        let mut inner = Self::new(self.docs, krate);
        for parameter in &alias.generics.params {
            let argument = match parameter.kind {
                GenericParamDefKind::Lifetime { .. } => lifetimes.next(),
                _ => others.next(),
            };
            let text = argument.and_then(|argument| self.argument(argument));
            let text = text.or_else(|| Some(inner.type_(default_of(parameter)?)));
            inner.scope.extend(text.map(|text| (parameter.name.as_str(), text)));
        }
        inner.type_(&alias.type_)
    }

    fn arguments(&self, arguments: Option<&GenericArgs>) -> String {
        match arguments {
            Some(GenericArgs::AngleBracketed { args, constraints }) => {
                let arguments = args.iter().filter_map(|argument| self.argument(argument));
                let constraints: BTreeSet<_> =
                    constraints.iter().map(|constraint| self.constraint(constraint)).collect();
                angle_brackets(arguments.chain(constraints).collect())
            }
            Some(GenericArgs::Parenthesized { inputs, output }) => {
                format!("({}){}", self.list(inputs), self.output(output.as_ref()))
            }
            Some(GenericArgs::ReturnTypeNotation) => "(..)".to_owned(),
            None => String::new(),
        }
    }

    fn argument(&self, argument: &GenericArg) -> Option<String> {
        match argument {
            GenericArg::Lifetime(name) => self.lifetime(name),
            GenericArg::Type(type_) => Some(self.type_(type_)),
            GenericArg::Const(constant) => Some(self.constant(constant)),
            GenericArg::Infer => Some("_".to_owned()),
        }
    }

    fn constraint(&self, constraint: &AssocItemConstraint) -> String {
        let name = &constraint.name;
        match &constraint.binding {
            AssocItemConstraintKind::Equality(term) => format!("{name} = {}", self.term(term)),
            AssocItemConstraintKind::Constraint(bounds) => format!("{name}: {}", self.sum(bounds)),
        }
    }

    fn term(&self, term: &Term) -> String {
        match term {
            Term::Type(type_) => self.type_(type_),
            Term::Constant(constant) => self.constant(constant),
        }
    }

    /// rustdoc does not evaluate a named constant here, and its name is free to change.
    fn constant(&self, constant: &Constant) -> String {
        let is_known = constant.is_literal || self.scope.contains_key(constant.expr.as_str());
        if is_known { self.name(&constant.expr) } else { "_".to_owned() }
    }

    fn output(&self, output: Option<&Type>) -> String {
        output.map(|type_| format!(" -> {}", self.type_(type_))).unwrap_or_default()
    }

    fn list(&self, types: &[Type]) -> String {
        join(types.iter().map(|type_| self.type_(type_)), ", ")
    }

    fn name(&self, name: &str) -> String {
        self.scope.get(name).cloned().unwrap_or_else(|| name.to_owned())
    }

    fn lifetime(&self, name: &str) -> Option<String> {
        self.scope.get(name).cloned()
    }
}

/// The parameters of an item, without those that stand for an `impl Trait` argument.
fn declared(generics: &Generics) -> impl Iterator<Item = &GenericParamDef> {
    generics.params.iter().filter(|parameter| {
        !matches!(parameter.kind, GenericParamDefKind::Type { is_synthetic: true, .. })
    })
}

fn default_of(parameter: &GenericParamDef) -> Option<&Type> {
    match &parameter.kind {
        GenericParamDefKind::Type { default, .. } => default.as_ref(),
        _ => None,
    }
}

fn angle_brackets(parts: Vec<String>) -> String {
    if parts.is_empty() { String::new() } else { format!("<{}>", parts.join(", ")) }
}

fn join(parts: impl IntoIterator<Item = String>, separator: &str) -> String {
    parts.into_iter().collect::<Vec<_>>().join(separator)
}
