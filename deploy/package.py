#!/usr/bin/env python3
"""Builds the release artifacts for one platform, each with the licences and a checksum file. Publishes nothing.

Needs Cargo and git; on Linux also readelf. The Debian package needs dpkg-deb, the wheel Python's venv module, and the npm
package npm. The same binary gives the same artifacts, byte for byte: their dates are that of the last commit.
"""

import argparse
import email.utils
import gzip
import hashlib
import json
import os
import platform
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from string import Template

ROOT = Path(__file__).resolve().parent.parent
DEPLOY = ROOT / "deploy"
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
WHEEL_TOOL = "wheel==0.48.0"
MANUAL = [":(glob)*.md", "LICENSE-*", "docs", *(f"deploy/{it}" for it in ("container", "helm", "kubernetes", "monitoring", "service"))]
LINK = re.compile(r"\[([^\]]*)\]\((?!https?:)([^)#\s]+)[^)\s]*\)")
# The libraries that the Debian package depends on, all of which a manylinux wheel may use.
SYSTEM_LIBRARY = re.compile(r"(libc|libm|libdl|librt|libpthread|libgcc_s|ld-linux-[\w-]+)\.so\.\d")


@dataclass(frozen=True)
class Platform:
    triple: str
    system: str
    # The architecture, as named by `uname -m` and wheels, by Node.js, and by Debian.
    machine: str
    node_cpu: str
    debian: str | None
    # Matches the start of an executable: the ELF or Mach-O signature, and the machine type.
    header: bytes


PLATFORMS = [
    Platform("x86_64-unknown-linux-gnu", "linux", "x86_64", "x64", "amd64", rb"\x7fELF.{14}\x3e\x00"),
    Platform("aarch64-unknown-linux-gnu", "linux", "aarch64", "arm64", "arm64", rb"\x7fELF.{14}\xb7\x00"),
    Platform("x86_64-apple-darwin", "darwin", "x86_64", "x64", None, rb"\xcf\xfa\xed\xfe\x07\x00\x00\x01"),
    Platform("aarch64-apple-darwin", "darwin", "arm64", "arm64", None, rb"\xcf\xfa\xed\xfe\x0c\x00\x00\x01"),
]


@dataclass(frozen=True)
class Release:
    binary: Path
    platform: Platform
    version: str
    # In seconds since 1970.
    date: int
    # Generated files: man pages, completions and licences.
    parts: Path
    out: Path


def make_tarball(release: Release, root: Path) -> Path:
    copy(root, release.binary, as_name="cstore")
    copy(root, release.parts / "man", release.parts / "completions", *licences(release))
    copy(root, DEPLOY / "service")
    copy_manual(root)
    (root / "service/INSTALL").rename(root / "INSTALL")

    def normalize(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        entry.uid, entry.gid, entry.uname, entry.gname, entry.mtime = 0, 0, "", "", release.date
        return entry

    name = f"cstore-{release.version}-{release.platform.machine}-{release.platform.system}"
    artifact = release.out / f"{name}.tar.gz"
    with gzip.GzipFile(artifact, "wb", compresslevel=6, mtime=0) as stream, tarfile.open(fileobj=stream, mode="w") as archive:
        archive.add(root, name, filter=normalize)
    return artifact


def make_deb(release: Release, root: Path) -> Path:
    debian, share, completions = DEPLOY / "debian", root / "usr/share", release.parts / "completions"
    copy(root / "usr/bin", release.binary, as_name="cstore")
    copy(root / "etc/cstore", DEPLOY / "service/cstore.toml")
    copy(root / "usr/lib/systemd/system", DEPLOY / "service/cstore.service")
    copy(share / "man", release.parts / "man", as_name="man1")
    copy(share / "bash-completion/completions", completions / "cstore.bash", as_name="cstore")
    copy(share / "zsh/vendor-completions", completions / "_cstore")
    copy(share / "fish/vendor_completions.d", completions / "cstore.fish")
    copy(share / "lintian/overrides", debian / "lintian-overrides", as_name="cstore")

    doc = share / "doc/cstore"
    copy(doc, debian / "copyright", release.parts / "THIRD-PARTY-LICENCES")
    copy_manual(doc)
    # Minimal systems do not install /usr/share/doc, so files that Prometheus reads belong elsewhere.
    os.renames(doc / "deploy/monitoring", share / "cstore/monitoring")
    (doc / "deploy/monitoring").symlink_to("../../../cstore/monitoring")
    copy(doc, ROOT / "CHANGELOG.md", as_name="changelog")
    name, address = os.environ.get("DEBFULLNAME"), os.environ.get("DEBEMAIL")
    maintainer = f"{name or 'The Collection Store developers'} <{address or 'cstore@localhost'}>"
    date = email.utils.formatdate(release.date).replace("-0000", "+0000")
    (doc / "changelog.Debian").write_text(
        f"cstore ({release.version}-1) unstable; urgency=medium\n\n  * See changelog.gz.\n\n -- {maintainer}  {date}\n"
    )
    compress(doc / "changelog", doc / "changelog.Debian", doc / "THIRD-PARTY-LICENCES")

    files = sorted(path for path in root.rglob("*") if path.is_file())
    control = Template((debian / "control").read_text()).substitute(
        version=release.version,
        architecture=release.platform.debian,
        maintainer=maintainer,
        installed_kib=sum(path.stat().st_size // 1024 + 1 for path in files),
        glibc="{}.{}".format(*glibc_version_min(release.binary)),
    )
    copy(root / "DEBIAN", debian / "postinst", debian / "prerm", debian / "postrm")
    for script in (root / "DEBIAN").iterdir():
        script.chmod(0o755)
    (root / "DEBIAN/control").write_text(control)
    (root / "DEBIAN/conffiles").write_text("/etc/cstore/cstore.toml\n")
    sums = (f"{hashlib.md5(path.read_bytes()).hexdigest()}  {path.relative_to(root)}\n" for path in files)
    (root / "DEBIAN/md5sums").write_text("".join(sums))

    artifact = release.out / f"cstore_{release.version}-1_{release.platform.debian}.deb"
    run("dpkg-deb", "--root-owner-group", "-Zgzip", "-z6", "--build", root, artifact)
    return artifact


def make_wheel(release: Release, root: Path) -> Path:
    if release.platform.system == "linux":
        tag = "py3-none-manylinux_{}_{}_{}".format(*glibc_version_min(release.binary), release.platform.machine)
    else:
        tag = "py3-none-macosx_{}_{}_{}".format(*macos_version_min(release.binary), release.platform.machine)
    name = f"collection_store-{release.version}"
    package, info = root / "collection_store", root / f"{name}.dist-info"
    copy(package, *DEPLOY.glob("python/collection_store/*.py"), DEPLOY / "supervise.sh", DEPLOY / "monitoring")
    copy(package / "bin", release.binary, as_name="cstore")
    (package / "py.typed").touch()
    copy(info / "licenses", *licences(release))
    (info / "METADATA").write_text(Template((DEPLOY / "python/METADATA").read_text()).substitute(version=release.version))
    (info / "WHEEL").write_text(f"Wheel-Version: 1.0\nGenerator: deploy/package.py\nRoot-Is-Purelib: false\nTag: {tag}\n")
    (info / "entry_points.txt").write_text("[console_scripts]\ncstore = collection_store.__main__:main\n")

    python = TARGET / "package-tools/bin/python"
    if not python.exists():
        run(sys.executable, "-m", "venv", TARGET / "package-tools")
    run(python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", WHEEL_TOOL)
    run(python, "-m", "wheel", "pack", "--dest-dir", release.out, root)
    return release.out / f"{name}-{tag}.whl"


def make_npm(release: Release, root: Path) -> Path:
    copy(root, DEPLOY / "node/index.js", DEPLOY / "node/index.d.ts", DEPLOY / "supervise.sh", DEPLOY / "monitoring", *licences(release))
    copy(root / "bin", release.binary, as_name="cstore")
    manifest = json.loads((DEPLOY / "node/package.json").read_text())
    manifest |= {"version": release.version, "os": [release.platform.system], "cpu": [release.platform.node_cpu]}
    if release.platform.system == "linux":
        manifest["libc"] = ["glibc"]
    (root / "package.json").write_text(json.dumps(manifest, indent=2) + "\n")
    packed = root / run("npm", "pack", "--loglevel=error", cwd=root).strip()
    artifact = release.out / f"{packed.stem}-{release.platform.system}-{release.platform.node_cpu}.tgz"
    shutil.move(packed, artifact)
    return artifact


MAKERS = {"tarball": make_tarball, "deb": make_deb, "wheel": make_wheel, "npm": make_npm}


def main() -> None:
    arguments = parse_arguments()
    os.umask(0o022)
    binary = Path(arguments.binary).resolve() if arguments.binary else build(arguments.target)
    target = platform_of(binary)
    if arguments.target not in (None, target.triple):
        sys.exit(f"{binary} is for {target.triple}, not for {arguments.target}")
    wanted = arguments.artifacts or [name for name in MAKERS if name != "deb" or target.debian]
    if "deb" in wanted and not target.debian:
        sys.exit(f"there is no Debian package for {target.triple}")

    # The licences and the manual come from this checkout, so the binary must too.
    cstore = command_for(binary, target)
    version = re.findall(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.MULTILINE)[0]
    if (reported := run(*cstore, "--version").strip()) != f"cstore {version}":
        sys.exit(f"{binary} reports '{reported}', but this checkout is cstore {version}")

    # dpkg-deb and wheel read the variable.
    date = os.environ["SOURCE_DATE_EPOCH"] = os.environ.get("SOURCE_DATE_EPOCH") or run("git", "log", "-1", "--format=%ct").strip()
    arguments.out.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as scratch:
        release = Release(binary, target, version, int(date), Path(scratch, "parts"), arguments.out.resolve())
        make_parts(release, cstore)
        for name in dict.fromkeys(wanted):
            artifact = MAKERS[name](release, Path(scratch, name))
            Path(f"{artifact}.sha256").write_text(f"{hashlib.sha256(artifact.read_bytes()).hexdigest()}  {artifact.name}\n")
            print(artifact, flush=True)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("artifacts", nargs="*", metavar="ARTIFACT", help=f"{', '.join(MAKERS)} (default: all for the platform)")
    parser.add_argument(
        "--binary",
        metavar="FILE",
        default=os.environ.get("CSTORE"),
        help="package this executable instead of building one (default: $CSTORE)",
    )
    parser.add_argument(
        "--target",
        metavar="TRIPLE",
        choices=[known.triple for known in PLATFORMS],
        help="build for another Linux architecture; needs its Rust standard library, Debian's cross compiler and qemu-user",
    )
    parser.add_argument("--out", metavar="DIR", type=Path, default=TARGET / "package", help="default: target/package")
    arguments = parser.parse_args()
    for name in set(arguments.artifacts) - set(MAKERS):
        parser.error(f"unknown artifact '{name}'; choose from {', '.join(MAKERS)}")
    return arguments


def build(triple: str | None) -> Path:
    command = ["cargo", "build", "--release", "--locked", "--package", "cstore", "--target-dir", str(TARGET)]
    if triple is None or triple == run("rustc", "--print", "host-tuple").strip():
        run(*command)
        return TARGET / "release/cstore"
    if "linux" in triple:
        os.environ.setdefault(f"CARGO_TARGET_{triple.upper().replace('-', '_')}_LINKER", f"{triple.replace('-unknown', '')}-gcc")
    run(*command, "--target", triple)
    return TARGET / triple / "release/cstore"


def platform_of(binary: Path) -> Platform:
    with binary.open("rb") as file:
        header = file.read(20)
    for known in PLATFORMS:
        if re.match(known.header, header, re.DOTALL):
            return known
    sys.exit(f"{binary} is not an executable for Linux or macOS on x86-64 or ARM")


def command_for(binary: Path, target: Platform) -> list[str | Path]:
    if target.system != sys.platform:
        sys.exit(f"{binary} is for {target.triple}; package it on that system")
    if target.system == "linux" and target.machine != platform.machine():
        return [f"qemu-{target.machine}", "-L", f"/usr/{target.machine}-linux-gnu", binary]
    return [binary]


def glibc_version_min(binary: Path) -> tuple[int, int]:
    """The oldest glibc that can load the binary. Exits if it needs a library that the packages do not declare."""
    dynamic = run("readelf", "--wide", "--dynamic", "--version-info", binary)
    for library in re.findall(r"\(NEEDED\).*\[(.*)\]", dynamic):
        if not SYSTEM_LIBRARY.fullmatch(library):
            sys.exit(f"{binary} needs {library}, which the packages do not declare")
    # Packed relocations require a version without a number.
    versions = re.findall(r"Name: GLIBC_(\d+)\.(\d+)", dynamic.replace("GLIBC_ABI_DT_RELR", "GLIBC_2.36"))
    if not versions:
        sys.exit(f"{binary} is not linked with glibc")
    return max((int(major), int(minor)) for major, minor in versions)


def macos_version_min(binary: Path) -> tuple[int, int]:
    commands = run("otool", "-l", binary)
    found = re.search(r"(?:minos|LC_VERSION_MIN_MACOSX\s+cmdsize \d+\s+version) (\d+)\.(\d+)", commands)
    if not found:
        sys.exit(f"{binary} does not name its minimum version of macOS")
    major, minor = int(found[1]), int(found[2])
    # From macOS 11, pip accepts only tags with minor version 0.
    return (major + 1, 0) if major >= 11 and minor > 0 else (major, minor)


def make_parts(release: Release, cstore: list[str | Path]) -> None:
    (release.parts / "completions").mkdir(parents=True)
    for shell, name in (("bash", "cstore.bash"), ("zsh", "_cstore"), ("fish", "cstore.fish")):
        (release.parts / "completions" / name).write_text(run(*cstore, "completions", shell))
    run(*cstore, "man", "--out", release.parts / "man")
    compress(*(release.parts / "man").iterdir())
    (release.parts / "THIRD-PARTY-LICENCES").write_text(run(sys.executable, DEPLOY / "licences.py", release.platform.triple))


def licences(release: Release) -> list[Path]:
    return [ROOT / "LICENSE-MIT", ROOT / "LICENSE-APACHE", release.parts / "THIRD-PARTY-LICENCES"]


def copy_manual(directory: Path) -> None:
    """Copies the documents and the deployment files that they use, in the repository's layout. Links to sources become text."""
    # Only tracked files: a checkout can have passwords beside the Compose files.
    names = run("git", "ls-files", "--", *MANUAL).splitlines()
    for name in names:
        copy((directory / name).parent, ROOT / name)

    def relink(page: str, link: re.Match[str]) -> str:
        path = os.path.normpath(Path(page).parent / link[2])
        is_left_out = (ROOT / path).exists() and not (directory / path).exists()
        return f"{link[1]} (`{path}` in the source code)" if is_left_out else link[0]

    for page in (name for name in names if name.endswith(".md")):
        (directory / page).write_text(LINK.sub(partial(relink, page), (ROOT / page).read_text("utf-8")), "utf-8")


def copy(directory: Path, *sources: Path, as_name: str | None = None) -> None:
    """Copies files and trees into `directory`, with modes that do not depend on the checkout's umask."""
    directory.mkdir(parents=True, exist_ok=True)
    for source in sources:
        destination = directory / (as_name or source.name)
        if source.is_dir():
            copy(destination, *source.iterdir())
        else:
            shutil.copyfile(source, destination)
            destination.chmod(0o755 if source.stat().st_mode & 0o100 else 0o644)


def compress(*files: Path) -> None:
    run("gzip", "--best", "--no-name", *files)


def run(*command: str | Path, cwd: Path = ROOT) -> str:
    environment = {**os.environ, "LC_ALL": "C"}
    return subprocess.run(command, cwd=cwd, env=environment, check=True, stdout=subprocess.PIPE, encoding="utf-8").stdout


if __name__ == "__main__":
    try:
        main()
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"package.py: {error}")
