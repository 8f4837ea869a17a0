// Starts the sidecar of a guest, as a container's entry point does.

import Testing

extension Host {
    func launchGuest(_ options: [String], as name: String, token: String) throws -> Running {
        try start(
            ["mesh-launch", "--beside"] + options, as: name,
            environment: ["MESH_JOIN_FILE": try mesh.write(token, to: "token")])
    }

    @discardableResult
    func startGuest(_ options: [String], as name: String, token: String) async throws -> Running {
        let sidecar = try launchGuest(options, as: name, token: token)
        try await eventually("the guest to be ready: \(sidecar.error)") { try await isReadyGuest() }
        return sidecar
    }

    func isReadyGuest() async throws -> Bool {
        try await start(["mesh-launch", "--ready"], as: "ready").outcome().isSuccess
    }
}
