import Foundation
import Testing

@testable import Harness

@Suite(.scheduled)
struct MissingLibraryTests {
    @Test("a launch that needs libslirp names the missing package once", arguments: [Setting(.slirp, .root)])
    func libslirp(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let script = """
                mount --bind /dev/null "$(realpath /usr/lib/*/libslirp.so.0)"
                exec mesh-launch --name one --datapath slirp --call web -- \\
                    sh -c 'while :; do timeout 0.5 getent hosts web.mesh; printf .; sleep 0.5; done'
                """
            let launch = try mesh.start(["unshare", "-m", "bash", "-ec", script], as: "one")
            try await eventually("the message") { launch.error.contains("apt install libslirp0") }
            let lookups = launch.output.count
            try await eventually("further lookups") { launch.output.count >= lookups + 3 }
            #expect(launch.error.components(separatedBy: "libslirp0").count == 2)
        }
    }
}
