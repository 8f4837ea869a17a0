import Testing

@testable import Launcher

@Suite("The workload's environment")
struct WorkloadEnvironmentTests {
    private func prepared(_ variables: [String], hasState: Bool = false, notify: String? = nil) -> [String] {
        var environment = WorkloadEnvironment(variables.map { OSString($0) })
        environment.applySandboxOverrides(hasState: hasState, notifySocket: notify)
        return environment.variables.map(\.description)
    }

    @Test("the environment keeps its raw bytes, order, duplicates and entries without an equals sign")
    func bytes() {
        let variables = [
            OSString(Array("A=caf".utf8) + [0xE9]), OSString("B"), OSString("A=2"), OSString("=C"),
        ]
        var environment = WorkloadEnvironment(variables)
        environment.applySandboxOverrides(hasState: false, notifySocket: nil)
        #expect(environment.variables == variables)
    }

    @Test("the workload's own variables replace the caller's, and JOURNAL_STREAM is removed")
    func own() {
        #expect(
            prepared(["NOTIFY_SOCKET=/run/a", "JOURNAL_STREAM=8:1", "X=1"], hasState: true, notify: "/b")
                == ["NOTIFY_SOCKET=/b", "X=1", "MESH_STATE_URL=redis://state.mesh:6379"])
    }

    @Test(
        "with a proxy, names of the mesh are called directly",
        arguments: [
            (["http_proxy=p"], ["no_proxy=.mesh", "NO_PROXY=.mesh"]),
            (["HTTPS_PROXY=p", "NO_PROXY=a,b"], ["NO_PROXY=a,b,.mesh", "no_proxy=a,b,.mesh"]),
            (["ALL_PROXY=p", "no_proxy=a", "NO_PROXY=b"], ["no_proxy=a,.mesh", "NO_PROXY=b,.mesh"]),
            (["http_proxy=p", "no_proxy=*"], ["no_proxy=*"]),
            (["http_proxy=p", "no_proxy=.mesh, a"], ["no_proxy=.mesh, a"]),
        ])
    func proxy(given: [String], expected: [String]) {
        #expect(prepared(given).sorted() == ([given[0]] + expected).sorted())
    }

    @Test("without a proxy nothing is added")
    func noProxy() {
        #expect(prepared(["http_proxy=", "no_proxy=a"]) == ["http_proxy=", "no_proxy=a"])
    }
}
