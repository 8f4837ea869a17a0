// The state directory lies on a file system in a file. A copy of that file lacks all that is still in memory, as a disk does after a power failure.

import Foundation
import Testing

@testable import Harness

@Suite(
    .scheduled(.medium),
    .enabled(if: access("/dev/loop-control", W_OK) == 0, "needs loop devices"))
struct PowerFailureTests {
    /// `survives NAME PATH…` prints the name if these files of the state directory are the same after a power failure.
    private static let script = """
        state=$1 image=$2 type=$4 options=loop PATH=$PATH:/usr/sbin; cd "$3"
        truncate -s 320M disk && mkfs.$type -q disk >&2 && mkdir -p "$state" after
        if [ "$type" = xfs ]; then options+=,nouuid; else options+=,commit=600; fi
        mount -o $options disk "$state" && chmod 700 "$state"
        trap 'mesh rm shop/web plain/web pods/web >&2 || true; mesh node stop >&2' EXIT
        survives() (
            name=$1; shift
            cp --sparse=always disk cut && mount -o $options cut after
            list() { find "$1" -printf '%P %m %U:%G\\n' | sort; }
            for path; do
                cut=after${path#"$state"}
                diff -r --no-dereference "$path" "$cut" >&2 && diff <(list "$path") <(list "$cut") >&2 || name=lost
            done
            umount after && echo "$name"
        )
        mesh image import "$image" one >&2
        survives image "$state"/images/{blobs,layouts,trees,names}
        mesh apply compose.yaml >&2
        survives volumes "$state"/volumes/shop "$state"/images/changes/kept/shop/web/0/base
        mesh stop shop/web >&2
        mesh volume backup shop/settings "$state/backup.tar" >&2
        survives backup "$state/backup.tar"
        mesh volume restore shop/restored "$state/backup.tar" >&2
        survives restore "$state/volumes/shop/restored"
        mesh apply config.yaml >&2
        survives config "$state/volumes/plain"
        mesh apply pod.yaml >&2
        survives ConfigMap "$state/volumes/pods"
        """

    private static let files = [
        "compose.yaml": """
        name: shop
        services: {web: {image: one, command: [sleep, "1000"], volumes: ["settings:/etc"]}}
        volumes: {settings: {}}
        """,
        "config.yaml": """
        name: plain
        services: {web: {image: one, command: [sleep, "1000"], configs: [{source: greeting, uid: "70", mode: 0750}]}}
        configs: {greeting: {content: hello}}
        """,
        "pod.yaml": """
        {apiVersion: v1, kind: ConfigMap, metadata: {name: words, namespace: pods}, data: {greeting: hello}}
        ---
        apiVersion: v1
        kind: Pod
        metadata: {name: web, namespace: pods}
        spec:
          containers: [{name: web, image: one, command: [sleep, "1000"], volumeMounts: [{name: words, mountPath: /srv}]}]
          volumes: [{name: words, configMap: {name: words}}]
        """,
    ]

    @Test("the files of a finished command outlast a power failure", arguments: ["ext4", "xfs", "btrfs"])
    func finishedCommands(type: String) async throws {
        try Skip.unlessInstalled("mkfs." + type)
        try await Mesh.with(Setting(.veth, .root)) { mesh in
            let image = try await ImageMaker(mesh: mesh).make("one", ["sleep"])
            for (name, text) in Self.files { try mesh.write(text, to: name) }
            let outcome = try await mesh.host(
                "unshare", "-m", "bash", "-ec", Self.script, "bash", mesh.state, image, mesh.work, type,
                within: .seconds(180))
            #expect(outcome.output == "image\nvolumes\nbackup\nrestore\nconfig\nConfigMap\n", "\(outcome)")
        }
    }
}
