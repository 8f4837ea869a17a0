// Tests of the harness: its check for leftovers is only reliable if it sees the parts of a running mesh.

import Foundation
import Testing

@Suite(.scheduled)
struct HarnessTests {
    @Test(
        "the leftover check finds the processes, sockets, directories and networks of a running mesh",
        arguments: Setting.onVeth)
    func leftoversAreFound(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let web = try await mesh.nginx("web", port: 8080, accepts: [])
            let found = mesh.leftovers.all()
            func has(_ start: String, _ part: String) -> Bool {
                found.contains { $0.hasPrefix(start) && $0.contains(part) }
            }
            for program in ["mesh-launch", "mesh-sidecar", "mesh-node", "nginx: master"] {
                #expect(has("process", program), "\(program) isn't in \(found)")
            }
            #expect(has("socket", "topics.sock"), "\(found)")
            #expect(has("socket", "admin.sock"), "\(found)")
            #expect(has("instance folder", "/instances/"), "\(found)")
            #expect(has("net:[", "by process"), "\(found)")
            _ = try await web.end()
        }
    }
}
