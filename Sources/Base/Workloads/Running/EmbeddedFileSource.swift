import Primitives

/// Identifies the user's file that supplied an `EmbeddedFile` (a small file sent with a deployment order). When the user restarts
/// the workload on `host`, mesh reads that file again.
package struct EmbeddedFileSource: Hashable, Sendable {
    /// The name of the program that mounts the file; empty for the workload's first program.
    package let program: String
    /// The path at which the file is mounted.
    package let target: String
    package let path: String
    /// The directory that symbolic links in `path` must not lead out of.
    package let confinement: String?
    /// The host on which `mesh apply` was run for the workload. Empty if the workload is deployed on a single host rather than in
    /// a domain.
    package var host: String

    package init(program: String, target: String, path: String, confinement: String?, host: String) {
        self.program = program
        self.target = target
        self.path = path
        self.confinement = confinement
        self.host = host
    }

    /// Returns the name of the `EmbeddedFile` that the configuration mounts at `target`, or nil if no named volume is mounted there.
    package func embeddedFileName(in configuration: WorkloadConfiguration) -> String? {
        let volumes: [Volume] = configuration.programImages.filter { $0.program == program }.flatMap(
            \.image.volumes)
        guard case .named(let name)? = volumes.first(where: { $0.target == target })?.source else {
            return nil
        }
        return name
    }

    var item: CBOR { .texts([program, target, path, confinement ?? "", host]) }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "file origin", atLeast: 5)
        let confinement: String = try fields.text(3)
        try self.init(
            program: fields.text(0), target: fields.text(1), path: fields.text(2),
            confinement: confinement.isEmpty ? nil : confinement, host: fields.text(4))
    }
}
