"""Packages a given executable, and uses each file as its users would. `scripts/packaging/test run` runs this."""

import hashlib
import json
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import unittest
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
EXECUTABLE = Path(os.environ["GEMINGA_EXECUTABLE"])
# Debian's `hello` stands in for the arm64 executable, which would take a whole build.
DEBIAN = Path(os.environ["DEBIAN_TOOLS"])
HELLO = DEBIAN / "usr/bin/hello"
HELM = os.environ["HELM"]
# This socket holds a port until the test of publishing starts its registry there.
RESERVED = socket.create_server(("127.0.0.1", 0))
HOST = f"127.0.0.1:{RESERVED.getsockname()[1]}"
REGISTRY = f"{HOST}/team"
SCRATCH = tempfile.TemporaryDirectory()
WORK = Path(SCRATCH.name)
unittest.addModuleCleanup(SCRATCH.cleanup)
unittest.addModuleCleanup(RESERVED.close)


def attempt(*command: str | Path, **options: Any) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, capture_output=True, errors="replace", timeout=600, check=False, **options)


def run(*command: str | Path, **options: Any) -> str:
    result = attempt(*command, **options)
    assert result.returncode == 0, f"{command}: {result.stdout}{result.stderr}"
    return result.stdout.strip()


VERSION = run(ROOT / "scripts/packaging/version")
IMAGE = f"geminga-{VERSION}-image.tar"
SBOM = f"geminga-{VERSION}.cdx.json"


def copy_checkout(source: Path, name: str, mask: int = 0o022) -> Path:
    """A clone with the source's uncommitted changes, new file times, and the modes of this umask."""
    copy = WORK / name
    run("git", "clone", "--quiet", "--shared", "--no-checkout", source, copy)
    for path in run("git", "ls-files", "--cached", "--others", "--exclude-standard", cwd=source).splitlines():
        if (source / path).is_file():
            (copy / path).parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(source / path, copy / path)
            (copy / path).chmod((0o777 if os.access(source / path, os.X_OK) else 0o666) & ~mask)
    run("git", "add", "--all", cwd=copy)
    return copy


@cache
def checkout() -> Path:
    return copy_checkout(ROOT, "first")


@cache
def release() -> Path:
    return Path(run(checkout() / "scripts/release", "--registry", REGISTRY, EXECUTABLE, HELLO))


@cache
def image_of(architecture: str) -> Path:
    """The OCI directory that a client of this architecture takes from the index."""
    directory = WORK / f"image-{architecture}"
    source = f"oci-archive:{release() / IMAGE}"
    run("skopeo", "--insecure-policy", "--override-arch", architecture, "copy", source, f"oci:{directory}")
    return directory


@cache
def root_of(architecture: str) -> Path:
    (layer,) = json.loads(run("skopeo", "inspect", "--raw", f"oci:{image_of(architecture)}"))["layers"]
    root = WORK / f"root-{architecture}"
    root.mkdir()
    run("tar", "-C", root, "-xpf", image_of(architecture) / "blobs" / layer["digest"].replace(":", "/"))
    return root


def run_in(root: Path, *command: str) -> str:
    chroot = ["chroot", "--userspec=65532:65532"] if os.geteuid() == 0 else ["unshare", "--map-root-user", "chroot"]
    return run(*chroot, root, *command)


def scan(*arguments: str | Path) -> set[tuple[str, str, str]]:
    """The type, name and version of each package that Syft finds."""
    found = json.loads(run("syft", *arguments, "--quiet", "--output", "syft-json"))["artifacts"]
    return {(each["type"], each["name"], each["version"]) for each in found}


@contextmanager
def changed(path: Path, old: str, new: str) -> Iterator[None]:
    before = path.read_text()
    assert old in before, f"{path} lacks {old}"
    path.write_text(before.replace(old, new, 1))
    try:
        yield
    finally:
        path.write_text(before)


class Files(unittest.TestCase):
    def test_the_checksums_cover_every_file_and_verify(self) -> None:
        verified = run("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=release())
        names = {line.removesuffix(": OK") for line in verified.splitlines()}
        self.assertEqual(names | {"SHA256SUMS"}, {path.name for path in release().iterdir()})
        suffixes = ["-linux-amd64.tar.gz", "-linux-arm64.tar.gz", "-py3-none-any.whl", "-image.tar", ".cdx.json"]
        suffixes += [".jar", "-sources.jar", ".pom", ".tgz"]
        charts = {f"geminga-{chart}-{VERSION}.tgz" for chart in ("cluster", "operator")}
        starter = {f"geminga-spring-boot-starter-{VERSION}{suffix}" for suffix in (".jar", "-sources.jar", ".pom")}
        self.assertLessEqual({f"geminga-{VERSION}{suffix}" for suffix in suffixes} | charts | starter, names)

    def test_another_path_time_and_umask_give_the_same_bytes(self) -> None:
        expected = (release() / "SHA256SUMS").read_text()
        other = copy_checkout(checkout(), "second", 0o077)
        elsewhere = {"umask": 0o077, "env": os.environ | {"TZ": "UTC-9"}, "cwd": WORK}
        run(other / "scripts/release", "--out", "again", "--registry", REGISTRY, HELLO, EXECUTABLE, **elsewhere)
        self.assertEqual((WORK / "again/SHA256SUMS").read_text(), expected)

    def test_the_archive_has_the_licences_and_the_executable_of_the_image(self) -> None:
        name = f"geminga-{VERSION}-linux-amd64"
        run("tar", "-C", WORK, "-xf", release() / f"{name}.tar.gz")
        self.assertTrue((WORK / name / "LICENSE").is_file())
        self.assertEqual(run(WORK / name / "geminga", "--version"), f"geminga {VERSION}")
        run("cmp", WORK / name / "geminga", root_of("amd64") / "usr/bin/geminga")
        texts = (root_of("amd64") / "usr/share/doc/geminga/THIRD-PARTY-LICENSES").read_text()
        self.assertEqual(texts, (WORK / name / "THIRD-PARTY-LICENSES").read_text())
        # The packages of kube and tonic-prost have no licence file.
        for name, text in [
            ("tokio", "Tokio Contributors"),
            ("kube", "Apache License"),
            ("tonic-prost", "Permission is"),
        ]:
            self.assertTrue(any(f"\n{name} " in part and text in part for part in texts.split("=" * 80)), name)
        self.assertIn("preact", texts)

    def test_debug_information_gets_its_own_archive_and_the_crates_stay(self) -> None:
        name, built = f"geminga-{VERSION}-linux-arm64", WORK / "with-symbols"
        run("aarch64-linux-gnu-objcopy", "-R.gnu_debuglink", f"--add-section=.debug_info={ROOT}/LICENSE", HELLO, built)
        out = Path(run(checkout() / "scripts/release", "--out", WORK / "symbols", built))
        for archive in (f"{name}.tar.gz", f"{name}-debug.tar.gz"):
            run("tar", "-xf", archive, cwd=out)
        self.assertIn(".debug_info", run("readelf", "--sections", out / name / "geminga.debug"))
        sections = run("readelf", "--sections", out / name / "geminga")
        self.assertNotIn(".debug_info", sections)
        self.assertIn(".dep-v0", sections)
        self.assertIn("geminga.debug", run("readelf", "--string-dump=.gnu_debuglink", out / name / "geminga"))

    def test_the_charts_render_with_the_image_of_the_release(self) -> None:
        for chart, values in [("operator", []), ("cluster", ["--set", "etcd.bundled.enabled=true"])]:
            rendered = run(HELM, "template", "demo", release() / f"geminga-{chart}-{VERSION}.tgz", *values)
            images = set(re.findall(r'image: "?([^"\s]*geminga:[^"\s]*)', rendered))
            self.assertEqual(images, {f"{REGISTRY}/geminga:{VERSION}"}, chart)

    def test_the_wheel_installs_with_every_file_of_the_sdk(self) -> None:
        site, source = WORK / "site", checkout() / "sdks/python/src/geminga"
        pip = [sys.executable, "-m", "pip", "--disable-pip-version-check", "install", "--no-index", "--no-deps"]
        run(*pip, "--no-compile", "--target", site, "--find-links", release(), f"geminga=={VERSION}")
        run("diff", "--recursive", "--exclude=__pycache__", source, site / "geminga")

    def test_the_jar_has_the_sdk_and_the_stubs(self) -> None:
        names = set(run("jar", "--list", "--file", release() / f"geminga-{VERSION}.jar").splitlines())
        self.assertLessEqual({"io/geminga/Client.class", "geminga/admin/v1/AdminGrpc.class", "META-INF/LICENSE"}, names)

    def test_the_npm_package_has_the_files_that_it_exports(self) -> None:
        run("tar", "-xf", release() / f"geminga-{VERSION}.tgz", "-C", WORK)
        manifest = json.loads((WORK / "package/package.json").read_text())
        exported = re.findall(r': "\./([^"]+)"', json.dumps(manifest["exports"]))
        self.assertTrue(exported)
        for pattern in exported:
            self.assertTrue(list((WORK / "package").rglob(pattern.replace("*", "**/*"))), pattern)

    def test_the_sbom_lists_the_shipped_packages_and_no_others(self) -> None:
        packages = {(kind, name) for kind, name, _ in scan("convert", release() / SBOM)}
        self.assertLessEqual(
            {("rust-crate", "tokio"), ("rust-crate", "kube"), ("npm", "preact"), ("deb", "libc6")}, packages
        )
        self.assertFalse({"proptest", "serde_derive", "windows-sys", "vite"} & {name for _, name in packages})
        sbom = json.loads((release() / SBOM).read_text())
        references = {each["bom-ref"] for each in [sbom["metadata"]["component"], *sbom["components"]]}
        for each in sbom["dependencies"]:
            self.assertLessEqual({each["ref"], *each["dependsOn"]}, references)


class Image(unittest.TestCase):
    def test_one_index_has_both_architectures(self) -> None:
        index = json.loads(run("skopeo", "inspect", "--raw", f"oci-archive:{release() / IMAGE}"))
        self.assertEqual([each["platform"]["architecture"] for each in index["manifests"]], ["amd64", "arm64"])
        config = json.loads(run("skopeo", "inspect", "--config", f"oci:{image_of('arm64')}"))
        self.assertEqual((config["architecture"], config["config"]["User"]), ("arm64", "65532:65532"))
        self.assertEqual(config["config"]["Labels"]["org.opencontainers.image.version"], VERSION)

    def test_the_executable_starts_from_the_root(self) -> None:
        self.assertEqual(run_in(root_of("amd64"), "/usr/bin/geminga", "--version"), f"geminga {VERSION}")
        self.assertIn("BEGIN CERTIFICATE", (root_of("amd64") / "etc/ssl/certs/ca-certificates.crt").read_text())

    def test_an_arm64_executable_starts_from_its_root(self) -> None:
        shutil.copy(DEBIAN / "usr/bin/qemu-aarch64-static", root_of("arm64") / "qemu")
        self.assertEqual(run_in(root_of("arm64"), "/qemu", "/usr/bin/geminga"), "Hello, world!")

    def test_a_scanner_finds_the_crates_and_debian_packages_of_the_sbom(self) -> None:
        listed = {each for each in scan("convert", release() / SBOM) if each[0] != "npm"}
        found = set().union(*(scan("scan", f"oci-dir:{image_of(each)}") for each in ("amd64", "arm64")))
        self.assertEqual(found | {("rust-crate", "geminga", VERSION)}, listed | {("rust-crate", "geminga", VERSION)})

    def test_one_executable_without_sysroots_gives_a_plain_image(self) -> None:
        environment = {name: value for name, value in os.environ.items() if name != "GEMINGA_SYSROOTS"}
        run(ROOT / "scripts/image", "/bin/echo", "echo:1", WORK / "echo.tar", env=environment)
        self.assertIn("layers", json.loads(run("skopeo", "inspect", "--raw", f"oci-archive:{WORK / 'echo.tar'}")))
        run(ROOT / "scripts/image", "--root", "/bin/echo", WORK / "echo", env=environment)
        self.assertEqual(run_in(WORK / "echo", "/usr/bin/echo", "started"), "started")


class Refusals(unittest.TestCase):
    def assert_refused(self, message: str, *arguments: str | Path) -> None:
        result = attempt(checkout() / "scripts/release", "--out", WORK / "refused", *arguments)
        self.assertNotEqual(result.returncode, 0)
        self.assertIn(message, result.stderr)
        self.assertFalse((WORK / "refused").exists())

    def test_a_version_that_differs_is_named(self) -> None:
        for path, before in [
            ("Cargo.toml", 'path = "client", version = "'),
            ("Cargo.lock", 'name = "geminga"\nversion = "'),
            ("charts/geminga-cluster/Chart.yaml", "appVersion: "),
            ("charts/geminga-operator/Chart.yaml", "\nversion: "),
            ("sdks/python/pyproject.toml", '\nversion = "'),
            ("sdks/java/pom.xml", "\n  <version>"),
            ("sdks/spring/pom.xml", "\n  <version>"),
            ("examples/orders/spring/pom.xml", "<geminga.version>"),
            ("sdks/typescript/package.json", '\n  "version": "'),
            ("CHANGELOG.md", "\n## "),
            ("Containerfile", "FROM rust:"),
            (".github/workflows/release.yaml", "container: rust:"),
        ]:
            with self.subTest(path), changed(checkout() / path, before, before + "9"):
                self.assert_refused(f"{path} has the version", HELLO)

    def test_a_tag_needs_its_version_a_clean_checkout_and_finished_pages(self) -> None:
        self.assert_refused(f"use v{VERSION}", "--tag", "v0.0.1", HELLO)
        with changed(checkout() / "CHANGELOG.md", f"## {VERSION}", f"## {VERSION} (in development)"):
            self.assert_refused("the checkout has changes", "--tag", f"v{VERSION}", HELLO)
            self.assert_refused("CHANGELOG.md says", "--tag", f"v{VERSION}", HELLO)
        ready = copy_checkout(checkout(), "ready")
        run(
            "sed", "-i", "s/in development//", "README.md", "CHANGELOG.md", "docs/reference/compatibility.md", cwd=ready
        )
        run(
            "git",
            "-c",
            "user.name=test",
            "-c",
            "user.email=test@example.com",
            "commit",
            "--allow-empty",
            "-am.",
            cwd=ready,
        )
        self.assertEqual(run(ready / "scripts/packaging/version", f"v{VERSION}"), VERSION)

    def test_bad_arguments_leave_no_files(self) -> None:
        self.assert_refused(f"build version {VERSION}", "/bin/echo")
        self.assert_refused("is not a Linux executable", ROOT / "LICENSE")
        self.assert_refused("two executables are for arm64", HELLO, HELLO)
        self.assert_refused("is no image name", "--registry", "Upper/Case", HELLO)
        self.assert_refused("is not empty", "--out", checkout(), HELLO)
        self.assert_refused("--registry HOST/PATH", "--registry")


class Publishing(unittest.TestCase):
    def setUp(self) -> None:
        """Wraps the clients for a registry without TLS. Signing needs Sigstore, so cosign only parses its flags."""
        wrappers = Path(tempfile.mkdtemp(dir=WORK))
        self.signed = wrappers / "signed"
        skopeo = f'"{shutil.which("skopeo")}" --insecure-policy'
        for name, line in {
            "helm": f'[ "$1" != push ] || set -- "$@" --plain-http; exec "{HELM}" "$@"',
            "skopeo": f'[ "$1" != copy ] || set -- "$@" --dest-tls-verify=false; exec {skopeo} "$@"',
            "cosign": f'echo "$*" >>"{self.signed}"; exec "{shutil.which("cosign")}" "$@" --help >/dev/null',
        }.items():
            (wrappers / name).write_text(f"#!/bin/sh\n{line}\n")
            (wrappers / name).chmod(0o755)
        self.environment = os.environ | {"PATH": f"{wrappers}:{os.environ['PATH']}", "HELM": str(wrappers / "helm")}

    def publish(self, files: Path, registry: str) -> subprocess.CompletedProcess[str]:
        return attempt(checkout() / "scripts/packaging/publish", files, registry, env=self.environment)

    def start_registry(self) -> None:
        settings = {
            "version": "0.1",
            "log": {"accesslog": {"disabled": True}},
            "http": {"addr": HOST},
            "storage": {"filesystem": {"rootdirectory": str(WORK / "registry")}},
        }
        (WORK / "registry.yaml").write_text(json.dumps(settings))
        RESERVED.close()
        command = ["docker-registry", "serve", str(WORK / "registry.yaml")]
        server = self.enterContext(subprocess.Popen(command, stderr=subprocess.PIPE, text=True))
        self.addCleanup(server.terminate)
        assert server.stderr
        self.assertTrue(any("listening on" in line for line in server.stderr), "the registry did not start")
        threading.Thread(target=server.stderr.read, daemon=True).start()

    def test_the_image_and_the_charts_are_pushed_and_their_digests_signed(self) -> None:
        files = release()
        self.start_registry()
        result = self.publish(files, REGISTRY)
        self.assertEqual(result.returncode, 0, result.stderr)
        references = []
        for name in ("geminga", "charts/geminga-cluster", "charts/geminga-operator"):
            manifest = run("skopeo", "inspect", "--raw", "--tls-verify=false", f"docker://{REGISTRY}/{name}:{VERSION}")
            references.append(f"{REGISTRY}/{name}@sha256:{hashlib.sha256(manifest.encode()).hexdigest()}")
        self.assertEqual(result.stdout.split(), references)
        signed = [(words[0], words[-1]) for words in map(str.split, self.signed.read_text().splitlines())]
        expected = [("sign", each) for each in references] + [("attest", references[0]), ("sign-blob", "SHA256SUMS")]
        self.assertCountEqual(signed, expected)
        chart = f"oci://{REGISTRY}/charts/geminga-operator"
        rendered = run(HELM, "template", "demo", chart, "--version", VERSION, "--plain-http")
        self.assertIn(f"{REGISTRY}/geminga:{VERSION}", rendered)

    def test_changed_files_and_charts_for_another_registry_are_not_published(self) -> None:
        self.assertIn("does not name the image", self.publish(release(), f"{HOST}/other").stderr)
        with changed(release() / SBOM, "tokio", "other"):
            self.assertIn("differ from their checksums", self.publish(release(), REGISTRY).stderr)
        self.assertFalse(self.signed.exists())
