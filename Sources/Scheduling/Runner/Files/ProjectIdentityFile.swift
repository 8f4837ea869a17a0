import Primitives
import SystemIO
import Workloads

extension ComposeProjectIdentity {
    /// Writes a file that says which compose project owns the namespace. After the project is taken down, this file is the only
    /// record of the owner, except on the host that applied the project.
    func saveAsNamespaceOwnerIfChanged(_ paths: MeshPaths) {
        let file: String = paths.projectIdentityFile(namespace)
        let saved: ComposeProjectIdentity? = FileBytes.read(file).flatMap {
            try? ComposeProjectIdentity(CBOR(canonical: $0))
        }
        guard saved?.writtenName != writtenName else { return }
        // Errors are ignored, because the deployment order also contains the project's identity.
        try? makePrivateDirectory(paths.composeDirectory)
        try? FileBytes.replace(file, with: item.encoded(), isDurable: false)
    }
}
