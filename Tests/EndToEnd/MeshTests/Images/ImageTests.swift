// Programs of images behind sidecars.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled(.medium))
struct ImageTests {
    /// A workload's changes to its image's files are removed with the workload.
    private func checkChangesAreGone(_ mesh: Mesh) throws {
        let left = try FileManager.default.contentsOfDirectory(atPath: mesh.state + "/images/changes/run")
        #expect(left.isEmpty, "\(left)")
    }

    private static func expected(hasIdentities: Bool) -> String {
        """
        0
        /srv
        web
        hello /r xterm
        bin
        data
        dev
        etc
        lib
        lib64
        proc
        run
        srv
        sys
        tmp
        usr
        var
        \(hasIdentities ? "33 33" : "0 0")
        0 0
        1
        CapEff:\t00000000a80425fb
        CapBnd:\t00000000a80425fb
        NoNewPrivs:\t0
        \(hasIdentities ? "kept\n" : "")
        """
    }

    @Test(
        "a program runs as its image says, has docker's rights and nothing of the host, and its files keep their owners",
        arguments: Effort.first(2, of: Setting.pairs + Setting.otherPairs))
    func runs(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let maker = ImageMaker(mesh: mesh)
            try await maker.add(
                "small",
                config: [
                    "config.env=GREETING=hello", "config.workingdir=/srv", "config.cmd=sleep",
                    "config.cmd=600",
                ])
            let look = """
                id -u; pwd; hostname; echo $GREETING $HOME $TERM $USER; ls /
                stat -c '%u %g' /data/file /etc/passwd; grep -c ' / / ' /proc/self/mountinfo
                grep -E '^(CapBnd|CapEff|NoNewPrivs)' /proc/self/status; touch /new /data/new && chown 33 /new && echo kept
                """
            let seen = try await mesh.run(
                "web", options: ["--image", "small"], environment: ["USER": "somebody"],
                command: ["sh", "-c", look])
            #expect(seen.output == ImageTests.expected(hasIdentities: maker.hasIdentities), "\(seen)")
            // Nothing was written to the image itself.
            let again = try await mesh.run("web", options: ["--image", "small"], command: ["ls", "/new"])
            #expect(again.ending == .exited(2), "\(again)")

            // Runs the image's own command, whose executable the certificate names.
            let running = try mesh.start(
                [
                    "mesh-launch", "--datapath", mesh.datapath.rawValue, "--name", "own", "--image",
                    "small:latest",
                ],
                as: "own")
            try await running.isReady()
            let digest = try await mesh.host("sha256sum", "/bin/sleep").output.prefix { $0 != " " }
            #expect(try await running.identity()["executable"]["sha256"].text == String(digest))
            let inside = try await mesh.host("mesh", "exec", "own", "sh", "-c", "pwd; hostname; ls /data")
            #expect(inside.output == "/srv\nown\nfile\n", "\(inside)")
            let busy = try await mesh.host("mesh", "image", "remove", "small")
            #expect(busy.ending == .exited(1) && busy.error.contains("is in use by a workload"), "\(busy)")
            try await running.end()
            try checkChangesAreGone(mesh)
            #expect(try await mesh.host("mesh", "image", "remove", "small").isSuccess)
            let trees = try FileManager.default.contentsOfDirectory(atPath: mesh.state + "/images/trees")
            let blobs = try FileManager.default.contentsOfDirectory(
                atPath: mesh.state + "/images/blobs/sha256")
            #expect(trees.isEmpty && blobs.isEmpty, "\(trees) \(blobs)")
        }
    }

    @Test(
        "the config file's settings override the image's", arguments: Effort.first(of: Setting.pairs))
    func configured(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let maker = ImageMaker(mesh: mesh)
            try await maker.add(
                "small", config: ["config.entrypoint=false", "config.user=root", "config.env=A=1"])
            _ = mesh.makeDirectory("www")
            try mesh.write("a page\n", to: "www/page")
            let file = try mesh.write(
                """
                mesh: 1
                workload: web
                datapath: \(mesh.datapath.rawValue)
                image: small
                entrypoint: [bash, -c]
                command: ["trap 'echo asked; exit 7' QUIT; echo up; while :; do sleep 0.1; done"]
                user: \(maker.hasIdentities ? "www-data" : "\"33:33\"")
                environment: {A: "2", B: "x y"}
                folder: /made/here
                volumes: [store:/data, "./www:/www:ro", "memory:/run/fast:size=1m"]
                hostname: my-host
                read-only: true
                stop-signal: quit
                capabilities: [-CHOWN]

                """, to: "web.yaml")
            let web = try mesh.start(["mesh-launch", "--config", file], as: "web")
            try await web.says("up")
            let look = """
                id -u; id -g; pwd; hostname; echo $A $B $HOME; cat /www/page /data/file
                for place in / /www /made /run/fast /data; do touch $place/new 2>/dev/null && echo "wrote $place"; done
                grep CapBnd /proc/self/status
                """
            let seen = try await mesh.host("mesh", "exec", "web", "sh", "-c", look)
            let wrote = "wrote /run/fast\nwrote /data\n"
            #expect(
                seen.output == "33\n33\n/made/here\nmy-host\n2 x y /var/www\na page\nfrom the image\n" + wrote
                    + "CapBnd:\t00000000a80425fa\n", "\(seen)")
            let ended = try await web.end()
            #expect(ended.ending == .exited(7) && ended.output == "up\nasked\n", "\(ended)")
            // A volume with a name outlives its workload, and isn't filled again.
            let kept = try await mesh.run(
                "other", options: ["--image", "small", "--volume", "store:/there"],
                command: ["ignored"])
            #expect(kept.ending == .exited(1), "\(kept)")
            let volume = try await mesh.host(
                "mesh-launch", "--inside-ids", "ls", mesh.state + "/volumes/default/store")
            #expect(volume.output == "file\nnew\n", "\(volume)")
        }
    }

    @Test(
        "a server of an image answers callers, and calls others itself",
        arguments: Effort.first(2, of: Setting.pairs + Setting.otherPairs))
    func serves(_ setting: Setting) async throws {
        try Skip.unlessInstalled("nginx", "curl")
        try await Mesh.with(setting) { mesh in
            let configuration = """
                user www-data; daemon off; error_log stderr; pid /run/nginx.pid; events {}
                http { access_log /dev/stdout; server { listen 80; location / { return 200 "image says hello\\n"; } } }
                """
            try await ImageMaker(mesh: mesh).add(
                "web", ImageMaker.usual + ["nginx", "curl"],
                more: "mkdir -p var/lib/nginx var/log/nginx etc/nginx; cat >etc/nginx/nginx.conf <<'END'\n"
                    + "\(configuration)\nEND",
                config: ["config.cmd=nginx", "config.cmd=-c", "config.cmd=/etc/nginx/nginx.conf"])
            // nginx opens /dev/stdout again, which has to be a pipe of its own user's, as a shell makes it.
            let launch =
                "mesh-launch --datapath \(mesh.datapath.rawValue) --name web --image web --accept client"
            let web = try mesh.start(["bash", "-c", "exec \(launch) > >(cat)"], as: "web")
            try await web.listens(on: 80)
            let fetch = ["curl", "-sS", "--retry", "3", "--retry-connrefused", "http://web/"]
            let page = try await mesh.run("client", calls: ["web"], command: fetch)
            #expect(page.output == "image says hello\n", "\(page)")
            let inside = try await mesh.run(
                "client", calls: ["web"], options: ["--image", "web"], command: fetch)
            #expect(inside.output == "image says hello\n", "\(inside)")
            let outsider = try await mesh.run(
                "stranger", calls: ["web"], options: ["--image", "web"],
                command: ["curl", "-sS", "http://web/"])
            #expect(!outsider.isSuccess && outsider.output.isEmpty, "\(outsider)")
            #expect(web.output.contains("GET / HTTP"), "\(web.output)")
        }
    }

    @Test(
        "a volume of the whole host shows neither mesh's own directories nor what a mask hides",
        arguments: Setting.onVeth)
    func masks(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try await ImageMaker(mesh: mesh).add("small")
            let sockets = mesh.makeDirectory("mux")
            let multiplexer = "\(sockets)/tmux-\(mesh.person.uid)"
            try mesh.write("secret", to: multiplexer + "/default")
            let look = """
                cd /host; ls -A .\(mesh.state) .\(mesh.runtime) .\(multiplexer) 2>/dev/null
                cat .\(mesh.state)/images/names/* .\(multiplexer)/default 2>/dev/null
                cat .\(mesh.work)/seen; ls proc/\(getpid()) 2>/dev/null; echo end
                """
            try mesh.write("what isn't hidden\n", to: "seen")
            let seen = try await mesh.run(
                options: ["--image", "small", "--volume", "/:/host"], environment: ["TMUX_TMPDIR": sockets],
                command: ["sh", "-c", look])
            let directories = [mesh.runtime, mesh.state, multiplexer].map { ".\($0):\n" }.joined(
                separator: "\n")
            #expect(seen.output == directories + "what isn't hidden\nend\n", "\(seen)")
            for hidden in [mesh.state, multiplexer] {
                let refused = try await mesh.run(
                    options: ["--image", "small", "--volume", "\(hidden):/x"],
                    environment: ["TMUX_TMPDIR": sockets],
                    command: ["ls", "/x"])
                #expect(
                    refused.ending == .exited(125) && refused.error.contains("as a volume: it would bypass"),
                    "\(refused)")
            }
        }
    }

    @Test("a program that was set up for docker finds names at 127.0.0.11", arguments: Setting.pairs)
    func dockerNames(_ setting: Setting) async throws {
        try Skip.unlessInstalled("dig")
        try await Mesh.with(setting) { mesh in
            try await ImageMaker(mesh: mesh).add("small", ImageMaker.usual + ["dig"])
            let answer = try await mesh.run(
                options: ["--name", "web", "--image", "small"],
                command: ["dig", "@127.0.0.11", "+short", "web.mesh"])
            #expect(answer.output.hasPrefix("198.18."), "\(answer)")
        }
    }

    @Test(
        "an image launch that can't run fails with an exit code and a helpful message", arguments: Setting.one
    )
    func refusals(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try await ImageMaker(mesh: mesh).add("small")
            for (options, command, code, reason) in [
                (["--image", "small"], ["no-such"], 127, "was not found in the image"),
                (["--image", "small"], ["/etc/passwd"], 126, "is not executable in the image"),
                (["--image", "small", "--user", "nobody"], ["id"], 125, "the image has no user nobody"),
                (["--image", "Small"], ["id"], 125, "write small"),
                (["--image", "small", "--volume", "x:relative"], ["id"], 125, "use an absolute path"),
                (["--volume", "x:/y"], ["id"], 125, "requires an image"),
            ] as [([String], [String], Int32, String)] {
                let refused = try await mesh.run(options: options, command: command)
                #expect(
                    refused.ending == .exited(code) && refused.error.contains(reason),
                    "\(options): \(refused)")
            }
            let none = try await mesh.host("mesh-launch", "--image", "small")
            #expect(
                none.ending == .exited(125) && none.error.contains("has no default command"), "\(none)")
            // A directory that isn't there is made, as docker does.
            let made = try await mesh.run(
                options: ["--image", "small", "--volume", "./new/deep:/x"], command: ["touch", "/x/file"])
            #expect(made.isSuccess && made.error.contains("created the missing volume directory"), "\(made)")
            #expect(access(mesh.work + "/new/deep/file", F_OK) == 0)
            try checkChangesAreGone(mesh)
        }
    }

    @Test(
        "the config file's environment and working directory also apply to a program without an image",
        arguments: Setting.one)
    func host(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            _ = mesh.makeDirectory("there")
            try mesh.write(
                "#!/bin/sh\ntrap 'echo $A; exit 4' INT\npwd; echo $PWD\nwhile :; do sleep 0.1; done\n",
                to: "there/tool", mode: 0o755)
            let file = try mesh.write(
                "mesh: 1\nworkload: w\nfolder: there\nenvironment: [A=b]\nstop-signal: INT\ncommand: [./tool]\n",
                to: "w.yaml")
            let running = try mesh.start(["mesh-launch", "--config", file], as: "w")
            let directory = mesh.work + "/there"
            try await running.says("\(directory)\n\(directory)\n")
            let ended = try await running.end()
            #expect(ended.ending == .exited(4) && ended.output.hasSuffix("\nb\n"), "\(ended)")
            let none = try await mesh.run(options: ["--workdir", "/none"], command: ["pwd"])
            #expect(none.ending == .exited(125) && none.error.contains("/none"), "\(none)")
        }
    }
}
