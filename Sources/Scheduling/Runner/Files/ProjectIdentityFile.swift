import Primitives
import SystemIO
import Workloads

extension ProjectIdentity {
    /// Records which project has the namespace. After `down` only this file tells that to a host that didn't apply the project.
    func saveIfNew(_ paths: MeshPaths) {
        let file: String = paths.projectIdentityFile(namespace)
        let saved: ProjectIdentity? = FileBytes.read(file).flatMap {
            try? ProjectIdentity(CBOR(canonical: $0))
        }
        guard saved?.writtenName != writtenName else { return }
        // The order has the identity too, so a full disk is no reason to refuse the order.
        try? makeOwnDirectory(paths.composeDirectory)
        try? FileBytes.replace(file, with: item.encoded(), isDurable: false)
    }
}
