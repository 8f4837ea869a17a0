// Gives a test's host the images that the test only needs to be there.

import Foundation
import Synchronization
import Testing

extension Host {
    /// Saved image stores, by everything that decides their content.
    private static let savedStores = Mutex<[String: String]>([:])

    /// Imports OCI layouts under their names. An import starts a dozen programs, so only the first host with these images, this
    /// user and these executables does that. Later hosts get a copy of its store.
    func provideImages(_ layouts: KeyValuePairs<String, String>) async throws {
        let store = mesh.state + "/images"
        let isNew: Bool = !FileManager.default.fileExists(atPath: store)
        let indexes: [String] = layouts.map { $0.key + ProcessFile.read($0.value + "/index.json") }
        let size = try FileManager.default.attributesOfItem(atPath: mesh.bin + "/mesh")[.size] as? Int
        let key = "\(user?.name ?? "root") \(size ?? 0) \(indexes)"
        for (_, layout) in layouts { try await receive(layout) }
        if isNew, let saved = Host.savedStores.withLock({ $0[key] }) {
            // The copy is synced as an import is, because some tests cut the host's power.
            let script = #"install -d -m 700 -o "$3" -g "$4" "$2" && cp -a "$1" "$2/images" && sync -f "$2""#
            let owner: Person = user ?? mesh.person
            return try await succeed(
                ["sh", "-c", script, "sh", saved, mesh.state, "\(owner.uid)", "\(owner.gid)"])
        }
        for (name, layout) in layouts {
            let imported: Outcome = try await mesh("image", "import", layout, name)
            try #require(imported.isSuccess, "\(self.name): \(name) can't be imported: \(imported)")
        }
        guard isNew else { return }
        let saved: String = try Scratch.directory("stores") + "/" + network
        try await succeed(["cp", "-a", store, saved])
        Host.savedStores.withLock { $0[key] = saved }
    }
}
