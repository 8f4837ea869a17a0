// A new volume gets an image's files. A `cp` that waits for a file stands for a slow disk.

import Testing

@testable import Harness

@Suite(.scheduled(.medium))
struct VolumeFillingTests {
    private static let script = #"""
        volumes=$1/volumes/default image=$2; cd "$3"
        trap 'touch go; wait; mesh node stop >&2' EXIT
        mesh image import "$image" one >&2
        cp /usr/bin/cp real
        printf '#!/bin/sh\ncd "%s"; ./real "$@"; echo >>copied; until [ -e go ]; do sleep 0.1; done\n' "$PWD" >slow
        chmod +x slow && mount --bind slow /usr/bin/cp && touch copied
        begin() {
            mesh-launch --image one --volume data:/etc -- cat /etc/passwd >"output$1" 2>"errors$1" &
            until [ "$(wc -l <copied)" = "$1" ]; do kill -0 $!; sleep 0.1; done
            echo "drafts: $(ls -A "$volumes" | wc -l)"
        }
        begin 1; kill $!; wait $! || true
        begin 2; second=$!
        begin 3; third=$!
        until grep -q 'after 30 s' errors2; do sleep 0.5; done
        touch go; wait $second; wait $third
        cmp output2 "$volumes/data/passwd" && cmp output2 output3 && ls -A "$volumes"
        """#

    @Test(
        "launches wait for a slowly filled volume, and remove the draft of an ended launch only",
        arguments: [Setting(.veth, .root)])
    func slowDisk(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let image = try await ImageMaker(mesh: mesh).make("one", ["cat"])
            let outcome = try await mesh.host(
                "unshare", "-m", "bash", "-ec", Self.script, "bash", mesh.state, image, mesh.work,
                within: .seconds(180))
            #expect(outcome.output == "drafts: 1\ndrafts: 1\ndrafts: 2\ndata\n", "\(outcome)")
        }
    }

    @Test(
        "a volume that a reader has made gets the next image's files and owner, but one that was used doesn't",
        arguments: [Setting(.veth, .root), Setting(.veth, .ordinary)])
    func readerFirst(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let image = try await ImageMaker(mesh: mesh).make("one")
            let script = #"""
                trap 'mesh node stop >&2' EXIT
                mesh image import "$1" one >&2
                run() { mesh-launch --image one --volume "$1" -- sh -c "$2"; }
                run rows:/rows:ro 'echo ready; until [ -e /rows/own ]; do sleep 0.1; done; cat /rows/file' | {
                    read -r _
                    run rows:/data 'stat -c %u /data; touch /data/own'
                    cat
                }
                run emptied:/rows 'touch /rows/a; rm /rows/a'
                run emptied:/data 'ls -A /data; stat -c %u /data'
                run given:/rows 'chown 26 /rows'
                run given:/data 'ls -A /data; stat -c %u /data'
                """#
            let outcome = try await mesh.start(["bash", "-ec", script, "bash", image], as: "script")
                .outcome(within: .seconds(120))
            #expect(outcome.output == "33\nfrom the image\n0\n26\n", "\(outcome)")
        }
    }
}
