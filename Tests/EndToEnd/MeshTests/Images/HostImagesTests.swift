// An image that one host has runs on the others, without any registry.

import Foundation
import Testing

@testable import Harness

@Suite("Images of other hosts", .scheduled(.medium))
struct HostImagesTests {
    /// The digest by which a host has it.
    private func digest(_ host: Host) async throws -> String? {
        let list = try await host.mesh("image", "list", "--json")
        return try JSON(parsing: list.output)["images"].list.first {
            $0["name"].text?.contains("said") == true
        }?[
            "digest"
        ].text
    }

    private func apply(_ host: Host, on name: String) async throws {
        let file = try host.mesh.write(
            """
            mesh: 1
            workload: said
            image: said
            command: [sh, -c, "cat /data/file; exec sleep 1000"]
            hosts: [\(name)]

            """, to: "said.yaml")
        let applied = try await host.mesh("apply", file)
        #expect(applied.isSuccess && applied.output.contains("running on \(name)"), "\(applied)")
    }

    @Test(
        "an image imported on one host runs on another, as does its next version; no outsider can fetch it"
    )
    func share() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let joined = try await hosts[1].mesh("join", try await hosts[0].invite("--may-run", "*"))
            #expect(joined.isSuccess, "\(joined)")
            let maker = ImageMaker(mesh: hosts[0].mesh)
            try await maker.add("said", ["sh", "cat", "sleep"])
            let listed = try await awaited("both hosts") { () -> [JSON]? in
                let known = try JSON(parsing: try await hosts[1].mesh("hosts", "--json").output).list
                return known.count == 2 ? known : nil
            }
            func name(isOwn: Bool) -> String? {
                for host in listed where host["own"].isTrue == isOwn { return host["host"].text }
                return nil
            }
            let own = try #require(name(isOwn: true))
            let inviting = try #require(name(isOwn: false))
            try await apply(hosts[0], on: own)
            try await eventually("the first image") {
                try await hosts[1].mesh("logs", "said").output == "from the image\n"
            }
            let digest = try #require(try await self.digest(hosts[1]))
            #expect(try await self.digest(hosts[0]) == digest)

            let next = try await maker.make(
                "other", ["sh", "cat", "sleep"], more: "echo from the next >data/file")
            #expect(try await hosts[0].mesh("image", "import", next, "said").isSuccess)
            try await apply(hosts[0], on: own)
            try await eventually("the next image") {
                try await hosts[1].mesh("logs", "said").output.hasSuffix("from the next\n")
            }
            let stolen = try await hosts[1].mesh.start(
                hosts[1].entry + [
                    "mesh-launch", "--name", "thief", "--call",
                    "mesh/images-\(inviting):5000", "--", "curl", "-sS", "-m", "3",
                    "http://images-\(inviting).mesh.mesh:5000/blobs/\(digest.dropFirst(7))",
                ], as: "thief"
            ).outcome()
            #expect(!stolen.isSuccess && stolen.output.isEmpty, "\(stolen)")
        }
    }

    @Test(
        "an unchanged file keeps the domain's image and its health check on a manager with an older image, or none"
    )
    func standing() async throws {
        try Skip.unlessInstalled("buildah")
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let (a, b, c) = (hosts[0], hosts[1], hosts[2])
            let site = try await DataHosts(hosts)
            let file =
                "services:\n  web: {build: ., command: [busybox, sleep, infinity], stop_signal: SIGKILL, x-mesh: {hosts: [a]}}"
            func describe(_ version: Int, on host: Host) throws {
                try host.mesh.write("\(version)\n", to: "version")
                try host.mesh.write(
                    "FROM box\nCOPY version /\nHEALTHCHECK --interval=1s CMD busybox true\n", to: "Dockerfile"
                )
            }
            for host in hosts { try describe(1, on: host) }
            try await site.apply(file, on: b)
            try describe(2, on: a)
            try a.mesh.write("name: p\n\(file)\n", to: "compose.yaml")
            try await site.type(a, "apply", "--build")
            for host in [b, c] {
                let applied = try await site.apply(file, on: host)
                #expect(applied.contains("nothing changed"), "\(host.name): \(applied)")
            }
            #expect(try await site.inside("web", "busybox cat /version", from: c) == "2")
            _ = try await site.screen(c, with: "(healthy)")

            try await site.type(b, "apply", "--build")
            #expect(try await site.inside("web", "busybox cat /version", from: c) == "1")
        }
    }
}
