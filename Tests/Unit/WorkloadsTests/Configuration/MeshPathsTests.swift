import Testing
import Workloads

@Suite struct MeshPathsTests {
    private static func runtime(_ directories: Set<String>, _ variables: [String: String] = [:]) -> String {
        let session = ["XDG_RUNTIME_DIR": "/run/user/7"].merging(variables) { $1 }
        return MeshPaths(
            userID: 7, home: "/srv/a", environment: { session[$0] }, isUsable: { directories.contains($0) }
        ).runtime
    }

    @Test("sockets move out of the session's directory once a runner has run, unless MESH_RUNTIME_DIR is set")
    func runner() {
        let mark = "/srv/a/.local/state/mesh/run/runner"
        #expect(MeshPathsTests.runtime(["/run/user/7"]) == "/run/user/7/mesh")
        #expect(MeshPathsTests.runtime(["/run/user/7", mark]) == "/srv/a/.local/state/mesh/run")
        #expect(MeshPathsTests.runtime([]) == "/srv/a/.local/state/mesh/run")
        #expect(MeshPathsTests.runtime([mark], ["MESH_RUNTIME_DIR": "/r"]) == "/r")
    }

    @Test(
        "where one node serves all users, the domain is its own, and an operator's key stays with the operator"
    )
    func domain() {
        var paths = MeshPaths(runtime: "/r", state: "/s", config: "/c", cache: "/k")
        #expect(paths.trustBundleFile == "/s/trust/bundle" && paths.policyFile == "/s/policy/current")
        paths.domain = MeshPaths.systemDomain
        #expect(paths.trustBundleFile == "/var/lib/mesh/system/trust/bundle")
        #expect(paths.policyFile == "/var/lib/mesh/system/policy/current")
        #expect(paths.policyKeyFile == "/s/policy/policy.key" && paths.topicsSocket == "/r/node/topics.sock")
    }
}
