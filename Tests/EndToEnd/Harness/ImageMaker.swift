// Images that tests make of this host's own programs.

import Foundation
import Glibc
import Testing

struct ImageMaker {
    let mesh: Mesh

    static let usual = [
        "bash", "sh", "env", "id", "ls", "cat", "stat", "sleep", "hostname", "touch", "chown", "grep",
        "readlink",
        "rm", "false", "mkdir", "sha256sum",
    ]

    /// A tree with these programs and what they load, as a tar file: everything root's, but for /data.
    private static let script = """
        set -e
        umask 022
        root=$1; shift
        mkdir -p "$root"/{etc,tmp,var/log,run,data,srv,usr/bin,usr/lib,usr/lib64,usr/share}
        ln -s usr/bin "$root/bin"; ln -s usr/lib "$root/lib"; ln -s usr/lib64 "$root/lib64"
        chmod 1777 "$root/tmp"
        for program in "$@"; do
            file=$(readlink -f "$(PATH=$PATH:/usr/sbin type -P "$program")")
            cp "$file" "$root/usr/bin/$program"
            { ldd "$file" 2>/dev/null || true; } | grep -o '/[^ ]*' | while read -r library; do
                mkdir -p "$root$(dirname "$library")"
                [ -e "$root$library" ] || cp -L "$library" "$root$library"
            done
        done
        echo 'root:x:0:0:root:/r:/bin/sh
        www-data:x:33:33:www-data:/var/www:/bin/sh' >"$root/etc/passwd"
        printf 'root:x:0:\\nwww-data:x:33:\\ntape:x:26:www-data\\n' >"$root/etc/group"
        echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
        echo from the image >"$root/data/file"
        """

    /// Makes an OCI layout, which any user can give to `mesh image import`.
    ///
    /// - Parameters:
    ///   - more: what a shell does in the tree besides.
    ///   - config: options of `umoci config`, without their dashes: `config.cmd=sleep`.
    /// - Returns: its directory.
    @discardableResult
    func make(
        _ name: String, _ programs: [String] = usual, more: String = "", config: [String] = []
    ) async throws -> String {
        try Skip.unlessInstalled("skopeo", "umoci")
        let quoted = config.map { "'--\($0.replacingOccurrences(of: "'", with: "'\\''"))'" }
        let recipe = """
            set -- "$PWD/tree" \(programs.joined(separator: " "))
            \(Self.script)
            (cd "$root" && { \(more.isEmpty ? "true" : more)
            })
            tar -C "$root" --owner=0 --group=0 --exclude=./data -cf tree.tar .
            tar -C "$root" --owner=33 --group=33 -rf tree.tar ./data
            umoci init --layout layout && umoci new --image layout:1
            umoci raw add-layer --image layout:1 tree.tar
            umoci config --image layout:1 \(quoted.joined(separator: " "))
            chmod -R a+rX layout
            rm -rf "$root" tree.tar
            """
        // Two images of one test must differ in their digests, even if their recipes are equal.
        let key = "\(Turn.current?.occurrence(of: recipe) ?? 1) \(recipe)"
        let shared = try await SharedImages.shared.layout(for: key, recipe: recipe)
        let layout = "\(mesh.work)/\(name).oci"
        let copied = try await mesh.host(
            "sh", "-c", "umask 022; exec cp -rT \"$1\" \"$2\"", "sh", shared, layout)
        guard copied.isSuccess else { throw HarnessError("the image \(name) can't be copied: \(copied)") }
        return layout
    }

    /// A command for `more` that writes a file.
    static func file(_ path: String, _ text: String) -> String {
        "printf %s '\(text.replacingOccurrences(of: "'", with: "'\\''"))' >\(path)"
    }

    /// Makes an image, and imports it under its name.
    func add(
        _ name: String, _ programs: [String] = usual, more: String = "", config: [String] = []
    ) async throws {
        let layout = try await make(name, programs, more: more, config: config)
        // The image's users can read it, whatever the importer's umask is.
        let taken = try await mesh.host(
            "sh", "-c", "umask 077; exec mesh image import \"$1\" \"$2\"", "sh", layout, name)
        guard taken.isSuccess else { throw HarnessError("\(name) can't be taken in: \(taken)") }
    }

    /// Whether the user of this mesh has more ids than its own.
    var hasIdentities: Bool {
        let ranges = (try? String(contentsOfFile: "/etc/subuid", encoding: .utf8)) ?? ""
        return mesh.person.uid == 0
            || Installed.path(of: "newuidmap") != nil && ranges.contains("\(mesh.person.name):")
    }
}
