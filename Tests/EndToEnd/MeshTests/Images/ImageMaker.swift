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
        let tree = "\(mesh.work)/\(name).tree"
        let layout = "\(mesh.work)/\(name).oci"
        let options = config.map { "--\($0)" }
        let pack = """
            cd "$root" && { \(more.isEmpty ? "true" : more)
            }
            tar --owner=0 --group=0 --exclude=./data -cf "$root.tar" .
            tar --owner=33 --group=33 -rf "$root.tar" ./data
            umoci init --layout "$layout" && umoci new --image "$layout:1"
            umoci raw add-layer --image "$layout:1" "$root.tar"
            umoci config --image "$layout:1" "${options[@]}"
            chmod -R a+rX "$layout"
            """
        let arguments = options.map { "'\($0.replacingOccurrences(of: "'", with: "'\\''"))'" }
        let made = try await mesh.start(
            [
                "bash", "-c",
                "layout='\(layout)'; options=(\(arguments.joined(separator: " ")))\n\(Self.script)\n\(pack)",
                "make",
                tree,
            ] + programs, as: "make-\(name)"
        ).outcome()
        guard made.isSuccess else { throw HarnessError("the image \(name) can't be made: \(made)") }
        return layout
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
