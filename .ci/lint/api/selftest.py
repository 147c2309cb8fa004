"""Plants changes in two small crates: the check must find every break, and pass every compatible change."""

import re
import subprocess
import sys
import tempfile
from pathlib import Path

from exports import Exports
from promises import promises

# Each case is a module, in which «old|new» marks the change. Text after `---` is in a second crate, where `first` is that module.
BREAKS = {
    "removed_function": "«pub|» fn f() {}",
    "removed_hidden_method": "pub struct S; impl S { «#[doc(hidden)] pub fn f() {}|» }",
    "removed_reexport": "pub struct S; --- «pub use first::S;|»",
    "narrowed_glob": "pub struct S; pub mod m { pub struct T; } --- pub use first::«*|S»;",
    "shadowed_glob": "pub struct S; --- pub use first::*; «|pub struct S;»",
    "reexported_internal": "pub mod internal { pub fn f(«|_: u8») {} } --- pub use first::internal::*;",
    "internal_argument": "pub struct S; pub mod internal { pub struct S; } pub fn f(_: «S|internal::S») {}",
    "new_field": "pub struct S { pub a: u8, «|pub b: u8» }",
    "new_private_field": "pub struct S(pub u8, «|u8»);",
    "new_variant": "pub enum E { A, «|#[doc(hidden)] B» }",
    "new_field_of_variant": "#[non_exhaustive] pub enum E { A { a: u8, «|b: u8» } }",
    "removed_variant": "#[non_exhaustive] pub enum E { A, «B|» }",
    "marked_struct": "«|#[non_exhaustive]» pub struct S { pub a: u8 }",
    "marked_enum": "«|#[non_exhaustive]» pub enum E { A }",
    "marked_variant": "pub enum E { «|#[non_exhaustive]» A }",
    "required_method": "pub trait T { «|fn f(&self);» }",
    "removed_default": "pub trait T { fn f(&self) «{}|;» }",
    "new_supertrait": "pub trait T «|: Send» {}",
    "not_dyn": "pub trait T { «|fn f<A>(&self) {}» }",
    "field_type": "pub struct S { pub a: Vec<«u8|u16»> }",
    "argument": "pub fn f(_: &«|'static» str) {}",
    "receiver": "pub struct S; impl S { pub fn f(&«|mut» self) {} }",
    "new_bound": "pub fn f<A>(_: A) «|where A: Send» {}",
    "not_const": "pub «const|» fn f() {}",
    "not_clone": "«#[derive(Clone)]|» pub struct S;",
    "not_send": "pub struct S(«u8|std::rc::Rc<u8>»);",
    "unexported_type": "mod m { pub struct unexported_type { «pub|» a: u8 } } pub fn f(_: m::unexported_type) {}",
    "local_future": "pub «async|» fn f() -> «u8|std::pin::Pin<Box<dyn Future<Output = u8>>>» { todo!() }",
    "future_output": "pub «async|» fn f() -> «u8|impl Future<Output = u16>» { «1|async { 1 }» }",
}
COMPATIBLE = {
    "new_items": "«|#[derive(Clone)]» pub struct S; «|pub fn f() {} impl S { pub fn f() {} }»",
    "open_struct": "pub struct S { a: u8, «|pub b: u8» }",
    "open_enum": "#[non_exhaustive] pub enum E { A, «|B» }",
    "provided_method": "pub trait T { «|fn f(&self) {}» }",
    "renamed": "pub struct «Old|N» {} «|pub type Old = N;» pub fn f(_: «Old|N») {}",
    "moved": "«|mod m { pub struct S; } pub use m::*;» --- «pub struct S;|pub use first::S;» pub fn f(_: S) {}",
    "respelled": "pub struct S; impl S { pub fn f<A«: Send|»>(«a|b»: A) -> «S|Self where A: Send» { S } }",
    "boxed_future": "pub «async|» fn f(_: &u8) -> «u8|std::pin::Pin<Box<dyn Future<Output = u8> + Send + '_>>» { todo!() }",
    "changed_internal": "pub mod internal { pub enum E { A, «|B» } }",
    "takes_internal": "pub mod internal { pub enum E { A, «|B» } } pub fn «f|g»(_: internal::E) {}",
}


def document(version: str) -> Exports:
    sources = {"base": "", "facade": ""}
    for name, case in (BREAKS | COMPATIBLE).items():
        base, _, facade = re.sub(r"«(?P<old>.*?)\|(?P<new>.*?)»", rf"\g<{version}>", case).partition("---")
        sources["base"] += f"pub mod {name} {{ {base} }}\n"
        sources["facade"] += f"pub mod {name} {{ use base::{name} as first; {facade} }}\n"
    rustdoc = str(Path(__file__).resolve().with_name("rustdoc"))
    with tempfile.TemporaryDirectory() as folder:
        for crate, command in [
            ("base", ["rustc", "--emit=metadata", "--cap-lints=allow"]),
            ("base", [rustdoc, "--cap-lints=allow"]),
            ("facade", [rustdoc, "--cap-lints=allow", "--extern=base=libbase.rmeta"]),
        ]:
            options = ["--edition=2024", "--crate-type=lib", f"--crate-name={crate}", "-"]
            subprocess.run(command + options, input=sources[crate], text=True, cwd=folder, check=True)
        return Exports([Path(folder, "doc", f"{crate}.json") for crate in sources])


def main() -> None:
    released = promises(document("old"))
    found = {re.findall(r"::([a-z]\w*)", line)[0] for line in released - promises(document("new"), released)}
    if wrong := found ^ BREAKS.keys():
        sys.exit(f"the API check misjudges: {', '.join(sorted(wrong))}")
    print(f"public API: the check finds {len(BREAKS)} planted breaks, and passes {len(COMPATIBLE)} compatible changes")


if __name__ == "__main__":
    main()
