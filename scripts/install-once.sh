# shellcheck shell=bash
# For the scripts that get other projects' tools on first use.

# install_once GROUP NAME VERSION PROGRAM...: prints the tool's directory. If there is none, the function get_NAME fills it, and needs the programs.
install_once() {
    local program root="${GEMINGA_TOOLS:-${XDG_CACHE_HOME:-$HOME/.cache}/geminga/tools}/$1/$2-$3"
    if [ ! -d "$root" ]; then
        for program in "${@:4}"; do
            command -v "$program" >/dev/null || {
                echo "getting $2 needs $program on the PATH" >&2
                exit 1
            }
        done
        mkdir -p "$(dirname "$root")"
        (
            flock 9
            [ -d "$root" ] && exit 0
            echo "getting $2 $3"
            rm -rf "$root.new" && mkdir "$root.new"
            (cd "$root.new" && "get_$2")
            mv "$root.new" "$root" # at once: who sees it sees all of it
        ) 9>"$root.lock" >&2
    fi
    echo "$root"
}

python_version=$(readlink -f "$(dirname "${BASH_SOURCE[0]}")/../.python-version")

# Prints the interpreter that environments are made of. A version manager follows .python-version only inside the checkout.
checkout_python() (cd "${python_version%/*}" && "${PYTHON:-python3}" -c 'import sys; print(sys.executable)')

# A Python environment in the present directory, with what these arguments of `pip install` name.
environment() {
    local python
    python=$(checkout_python)
    "$python" -m venv --without-pip .
    "$python" -m pip --python bin/python install --quiet --disable-pip-version-check --no-compile "$@"
}

maven_plugin=org.apache.maven.plugins:maven-dependency-plugin:3.11.0

# GROUP:ARTIFACT:VERSION..., with all that they need but the GROUP:ARTIFACT... in $excluded, into lib/.
maven_jars() {
    local coordinates group artifact release wanted='' exclusions=''
    for coordinates in ${excluded:-}; do
        exclusions+="<exclusion><groupId>${coordinates%:*}</groupId><artifactId>${coordinates#*:}</artifactId></exclusion>"
    done
    for coordinates; do
        IFS=: read -r group artifact release <<<"$coordinates"
        wanted+="<dependency><groupId>$group</groupId><artifactId>$artifact</artifactId><version>$release</version>"
        wanted+="<exclusions>$exclusions</exclusions></dependency>"
    done
    cat >pom.xml <<POM
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>geminga</groupId><artifactId>tools</artifactId><version>0</version>
  <dependencies>$wanted</dependencies>
</project>
POM
    mvn --batch-mode --quiet "$maven_plugin:copy-dependencies" -DincludeScope=runtime -DoutputDirectory=lib
}

# A version that changes with these files.
pins() { cat "$@" | sha256sum | cut -c1-16; }

# The same for a Python environment, which also changes with Python's version.
python_pins() { pins "$python_version" "$@"; }
