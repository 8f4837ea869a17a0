// Secrets from commands, and from files that the real sops has encrypted.

import Foundation
import Testing

@testable import Harness

@Suite(.scheduled)
struct SecretSourceTests {
    private static let compose = """
        services:
          app:
            image: app
            command: [sh, -c, 'cat /run/secrets/* /sealed >/out/next; echo "$$A $$B" >>/out/next; cat /out/next >/out/seen; sleep 600']
            env_file: more.yaml
            environment: {A: "${A}"}
            secrets: [asked, encrypted]
            configs: [sealed]
            volumes: [./out:/out]
            stop_grace_period: 1s
        secrets:
          asked: {x-mesh: {command: ./store}}
          encrypted: {file: token}
        configs: {sealed: {file: token}}
        """

    /// Encrypts files in their place, and returns the variables that decrypt them.
    private func encrypt(_ mesh: Mesh, _ files: [String: String]) async throws -> [String: String] {
        let tools = mesh.makeDirectory("tools")
        for name in ["sops", "age-keygen"] { try mesh.copyTool("conda/bin/" + name, into: tools) }
        for (name, text) in files { try mesh.write(text, to: name) }
        let path = ["PATH": "\(tools):\(mesh.environment["PATH"] ?? "")"]
        let script = """
            set -e; age-keygen -o key
            for file; do sops --encrypt --in-place --age "$(age-keygen -y key)" "$file"; done; grep -v '^#' key
            """
        let made = try await mesh.start(
            ["sh", "-c", script, "sh"] + files.keys, as: "sops", environment: path
        ).outcome()
        try #require(made.isSuccess, "\(made)")
        return path.merging(["SOPS_AGE_KEY": made.line]) { $1 }
    }

    @Test(
        "a program gets its secrets, starts again for a changed one alone, and no list, log or bundle has them"
    )
    func compose() async throws {
        try await Mesh.with(Setting(.veth, .ordinary)) { mesh in
            let file = mesh.makeDirectory("shop") + "/compose.yaml"
            let out = mesh.makeDirectory("shop/out", mode: 0o777)
            let keys = try await encrypt(
                mesh,
                [
                    "shop/.env": "A=hush-1 $x #y\n", "shop/more.yaml": "B: 'hush-2 $y #\"\\'\n",
                    "shop/token": "hush-3\n",
                ])
            try await ImageMaker(mesh: mesh).add("app")
            try mesh.write(Self.compose, to: file)
            func store(_ line: String) throws {
                try mesh.write("#!/bin/sh\necho >>runs\n\(line)\n", to: "shop/store", mode: 0o755)
            }
            func read(_ path: String) -> String { (try? String(contentsOfFile: path, encoding: .utf8)) ?? "" }
            func apply() async throws -> Outcome {
                try await mesh.host("mesh", "apply", file, environment: keys)
            }
            try store("echo hush-4")
            let plan = try await mesh.host("mesh", "plan", file, environment: keys)
            #expect(
                plan.output.contains("reads asked from ./store") && !"\(plan)".contains("hush-"), "\(plan)")
            #expect(plan.error.contains("the values of A are used literally"), "\(plan)")
            #expect(read(mesh.work + "/shop/runs").isEmpty)
            let first = try await apply()
            try #require(first.isSuccess, "\(first)")
            try await eventually("the secrets in the program") {
                let seen = read(out + "/seen")
                return seen.hasPrefix("hush-4\nhush-3\n{") && seen.hasSuffix("hush-1 $x #y hush-2 $y #\"\\\n")
            }
            #expect(read(mesh.work + "/shop/runs") == "\n")
            let same = try await apply()
            #expect(same.output.contains("nothing changed"), "\(same)")
            for (line, why) in [
                ("echo hush-5; exit 3", "exit code 3"), ("true", "printed nothing"), ("yes", "more than"),
            ] {
                try store(line)
                let failed = try await apply()
                #expect(failed.error.contains(why) && !"\(failed)".contains("hush-"), "\(failed)")
            }
            try store("echo hush-6")
            #expect(try await apply().isSuccess)
            try await eventually("the new secret") { read(out + "/seen").hasPrefix("hush-6\n") }
            try await expectNone(in: mesh)
            #expect(try await mesh.host("mesh", "rm", file).isSuccess)
        }
    }

    private func expectNone(in mesh: Mesh) async throws {
        let script = """
            mesh bundle >/dev/null && tar -xOf mesh-bundle*; mesh ps --wide; mesh history
            find "$MESH_STATE_DIR" "$MESH_RUNTIME_DIR" -type f -name '*.log' -exec cat {} +
            """
        let told = try await mesh.host("sh", "-c", script)
        #expect(told.output.contains("config_path") && !told.output.contains("hush-"), "\(told)")
        let runners = try mesh.processes(of: "mesh-runner")
        #expect(!runners.isEmpty)
        for process in runners + runners.flatMap(Processes.descendants) {
            #expect(!ProcessFile.read("/proc/\(process)/cmdline").contains("hush-"))
            #expect(!ProcessFile.read("/proc/\(process)/environ").contains("AGE-SECRET-KEY"))
        }
    }

    @Test(
        "encrypted manifests and configs are read; messages hide their values, and name a missing key or program"
    )
    func documents() async throws {
        try await Mesh.with(Setting(.veth, .ordinary)) { mesh in
            let keys = try await encrypt(
                mesh,
                [
                    "pod.yaml": """
                    apiVersion: v1
                    kind: Pod
                    metadata: {name: web}
                    spec: {containers: [{name: web, image: app, env: [{name: A, value: hush-1}]}]}
                    """,
                    "own.yaml": "mesh: 1\nworkload: own\ncommand: [echo, hush-2]\n",
                    "wrong.env": "PORT=hush-3\n",
                ])
            for (file, value) in [("pod.yaml", "hush-1"), ("own.yaml", "hush-2")] {
                let json = try await mesh.host("mesh", "plan", "--json", file, environment: keys)
                #expect(json.isSuccess && json.output.contains(value), "\(json)")
            }
            try mesh.write("services: {a: {image: a, ports: [\"${PORT}\"]}}", to: "compose.yaml")
            for subcommand in ["plan", "apply"] {
                let wrong = try await mesh.host(
                    "mesh", subcommand, "--env-file", "wrong.env", environment: keys)
                #expect("\(wrong)".contains("[redacted]") && !"\(wrong)".contains("hush"), "\(wrong)")
            }
            let locked = try await mesh.host(
                "mesh", "apply", "pod.yaml", environment: keys.filter { $0.key == "PATH" })
            #expect(locked.error.contains("sops failed with exit code"), "\(locked)")
            let bare = try await mesh.host("env", "PATH=" + mesh.bin, "mesh", "apply", "own.yaml")
            #expect(bare.error.contains("needs the program sops"), "\(bare)")
        }
    }
}
