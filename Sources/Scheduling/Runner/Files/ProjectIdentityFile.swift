import Primitives
import SystemIO
import Workloads

extension ComposeProjectIdentity {
    /// Records which compose project owns the namespace. After the project is taken down, a host that didn't apply it has no
    /// other record of that.
    func saveIfNew(_ paths: MeshPaths) {
        let file: String = paths.projectIdentityFile(namespace)
        let saved: ComposeProjectIdentity? = FileBytes.read(file).flatMap {
            try? ComposeProjectIdentity(CBOR(canonical: $0))
        }
        guard saved?.writtenName != writtenName else { return }
        // Errors are ignored, because the deployment order also contains the identity.
        try? makePrivateDirectory(paths.composeDirectory)
        try? FileBytes.replace(file, with: item.encoded(), isDurable: false)
    }
}
