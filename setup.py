"""Build the extension module of spn.kernels. The project's metadata is in pyproject.toml."""

import os
import re
import shlex
import shutil
import sys
import sysconfig
from pathlib import Path

from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext
from setuptools.command.build_py import build_py

KERNELS = Path("spn/kernels")
DECLARATIONS = ["common.pxd", "tables.pxd", "state.pxd", "search.pxd"]
PLAIN_PYTHON = {"__init__.py", "ziggurat.py"}
BASE_CLASSES = ["observer.py"]  # Cython needs a class before its subclasses.
MODULES = {path.name for path in KERNELS.glob("*.py")} - PLAIN_PYTHON
SOURCES = DECLARATIONS + BASE_CLASSES + sorted(MODULES.difference(BASE_CLASSES))
SANITIZE = os.environ.get("SPN_SANITIZE") == "1"
DIRECTIVES = {
    "language_level": 3,
    "infer_types": True,
    "boundscheck": SANITIZE,
    "initializedcheck": SANITIZE,
    "wraparound": False,
    "cdivision": True,
    "cpow": True,
    "auto_pickle": False,
    "binding": False,
    "emit_code_comments": False,
    "optimize.unpack_method_calls": False,
}
UNIX_FLAGS = [
    "-O2",
    "-g0",
    "-fno-fast-math",  # simulation times are added exactly,
    "-ffp-contract=off",  # which also rules out fused multiply-add
    "-fno-math-errno",
    "-fno-wrapv",
    "-fno-tree-vectorize",  # most loops have one to three steps
    "--param=max-inline-insns-single=300",  # make GCC follow @inline; Clang ignores this
    "--param=inline-unit-growth=150",  # also where that makes the module larger
    '-DCYTHON_SMALL_CODE=__attribute__((cold,optimize("O0")))',  # import code; builds faster
]
# mark_glue_code uses the macro earlier in the file than Cython would define it.
MSVC_FLAGS = ["/fp:precise", "/DCYTHON_SMALL_CODE="]


def needs_zig():
    """Return whether the C compiler is missing. On Windows, setuptools locates MSVC itself."""
    compiler = os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc"
    return os.name == "posix" and shutil.which(shlex.split(compiler)[0]) is None


def combine_sources(folder):
    """Write one Cython file that includes all kernels, and return its path.

    The C compiler can only inline within one module. Imports between the kernel files are replaced
    by blank lines, so that messages keep their file names and line numbers.
    """
    modules = "|".join(Path(name).stem for name in SOURCES)
    internal_import = re.compile(
        rf"^from (cython\.cimports\.)?spn\.kernels\.({modules}) c?import (\([^)]*\)|.*)", re.M
    )
    folder.mkdir(parents=True, exist_ok=True)
    for name in SOURCES:
        text = (KERNELS / name).read_text(encoding="utf-8")
        text = internal_import.sub(lambda match: "\n" * match[0].count("\n"), text)
        (folder / name).write_text(text, encoding="utf-8")
    combined = folder / "_compiled.pyx"
    combined.write_text("".join(f'include "{name}"\n' for name in SOURCES), encoding="utf-8")
    return str(combined)


def mark_glue_code(path):
    """Exempt Cython's argument and memoryview handling, most of the C code, from optimisation."""
    glue = r"^static (?=[\w *]*\b__pyx_(pw|tp|convert|array|memoryview)_\w*\()(?!CYTHON_INLINE)"
    text = re.sub(glue, "static CYTHON_SMALL_CODE ", path.read_text(encoding="utf-8"), flags=re.M)
    path.write_text(text, encoding="utf-8")


def generate_c(folder):
    """Translate the kernels into one C file in a folder, and return its path."""
    from Cython.Build import cythonize

    source = Extension("spn.kernels._compiled", [combine_sources(folder)])
    (path,) = cythonize(source, compiler_directives=DIRECTIVES)[0].sources
    mark_glue_code(Path(path))
    return path


class BuildKernels(build_ext):
    def run(self):
        if not Path(sysconfig.get_path("include"), "Python.h").exists():
            version = sysconfig.get_python_version()
            sys.exit(
                f"error: Python's C headers are missing; install python{version}-dev "
                f"(Debian, Ubuntu) or python{version}-devel (Fedora, RHEL) and try again"
            )
        if needs_zig():
            compiler = shlex.join([sys.executable, "-m", "ziglang", "cc"])
            lookup = " -undefined dynamic_lookup" if sys.platform == "darwin" else ""
            # Python's own flags are those of the missing compiler.
            os.environ.update(
                CC=compiler, LDSHARED=f"{compiler} -shared{lookup}", CFLAGS="-DNDEBUG"
            )
        super().run()

    def build_extension(self, extension):
        target = Path(self.get_ext_fullpath(extension.name))
        newest = max(Path(name).stat().st_mtime for name in extension.depends)
        if not self.force and target.exists() and target.stat().st_mtime > newest:
            return

        extension.sources = [generate_c(Path(self.build_temp, "kernels"))]
        if self.compiler.compiler_type == "msvc":
            extension.extra_compile_args = [*MSVC_FLAGS]
        else:
            extension.extra_compile_args = [*UNIX_FLAGS]
            extension.libraries = ["m"]
        if SANITIZE:
            flags = ["-fsanitize=address,undefined", "-fno-sanitize-recover=all"]
            extension.extra_compile_args += [*flags, "-O1", "-g1", "-DSPN_PADDING=0"]
            extension.extra_link_args = flags
        super().build_extension(extension)


class BuildWithData(build_py):
    def run(self):
        super().run()
        for name in ("grammar", "models", "docs/reference/errors"):  # see spn.core.resources
            target = Path(self.build_lib, "spn/_data", name)
            shutil.rmtree(target, ignore_errors=True)
            shutil.copytree(name, target)


if __name__ == "__main__":  # The scripts in .ci import this file.
    setup(
        ext_modules=[
            Extension(
                "spn.kernels._compiled",
                sources=[],
                depends=["setup.py", *((KERNELS / name).as_posix() for name in SOURCES)],
            )
        ],
        cmdclass={"build_ext": BuildKernels, "build_py": BuildWithData},
        setup_requires=["ziglang>=0.17"] if needs_zig() else [],
    )
