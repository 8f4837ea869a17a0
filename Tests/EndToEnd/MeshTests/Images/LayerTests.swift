// Layers that several images share, their compression, and the removal of unused images.

import Foundation
import Testing

@testable import Harness

@Suite("Layers of images", .scheduled(.medium))
struct LayerTests {
    @Test(
        "tags share a layer's files in any compression, and prune keeps two versions", arguments: Setting.one)
    func shared(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let layout = try await ImageMaker(mesh: mesh).make("base", ["sh", "sleep", "cat"])
            let script = """
                set -e
                for n in 1 2 3; do
                    mkdir -p top/data; echo $n >top/data/file; tar -C top --owner=0 --group=0 -cf top.tar data/file
                    umoci raw add-layer --image \(layout):1 --tag v$n top.tar
                    [ $n = 2 ] && format=zstd || format=gzip
                    skopeo --insecure-policy copy -q --dest-compress-format $format oci:\(layout):v$n oci:v$n:image
                    mesh image import v$n app:$n
                    printf 'mesh: 1\\nworkload: app\\nimage: app:%s\\ncommand: [sleep, "1000"]\\n' $n >app.yaml
                    mesh apply app.yaml
                    mesh exec app -- sh -c 'cat /data/file /usr/bin/cat >/tmp/out; echo >>/usr/bin/cat'
                done >&2
                grep -rlq 'tar+zstd' v2/blobs
                mesh-launch --inside-ids sh -c 'cd "$0"; for f in usr/bin/cat etc/passwd data/file; do stat -c %i */$f | sort -u | wc -l; done
                    for f in */usr/bin/cat; do cmp $f /usr/bin/cat; done' \(mesh.state)/images/trees
                """
            let made = try await mesh.host("bash", "-c", script, within: .seconds(240))
            try #require(made.isSuccess && made.output == "1\n3\n3\n", "\(made)")
            #expect(
                try await mesh.host("mesh", "image", "prune", "--dry-run").output
                    == "app:1: would be removed\n")
            #expect(try await mesh.host("mesh", "image", "prune").output == "app:1: removed\n")
            #expect(
                try FileManager.default.contentsOfDirectory(atPath: mesh.state + "/images/trees").count == 2)
            #expect(try await mesh.host("mesh", "rollback", "app").isSuccess)
            #expect(try await mesh.host("mesh", "exec", "app", "cat", "/data/file").output == "2\n")
            #expect(try await mesh.host("mesh", "rm", "app").isSuccess)
            #expect(try await mesh.host("mesh", "image", "rm", "app:3").output == "app:3: removed\n")
        }
    }
}
