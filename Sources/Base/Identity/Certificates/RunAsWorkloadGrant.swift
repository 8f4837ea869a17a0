// The message with which a launcher that runs as root tells the host's certificate issuer to let another user run as a given workload.

import Primitives

/// Lets a user request certificates for `workload` while the granting process is running. A launcher that runs as root sends a
/// grant before it switches to that user. The issuer accepts grants only from root, and only in system mode.
package struct RunAsWorkloadGrant: Hashable, Sendable {
    package var userID: UInt32
    package var workload: WorkloadName
    /// The executable that the launcher, running as root, is about to execute. The launcher hashes the file through its open
    /// descriptor, and the certificate issuer vouches for that hash.
    package var executable: GrantedExecutable?

    package init(userID: UInt32, workload: WorkloadName, executable: GrantedExecutable? = nil) {
        self.userID = userID
        self.workload = workload
        self.executable = executable
    }

    package func encoded() -> [UInt8] {
        CBOR.array([
            .unsigned(RunAsWorkloadGrant.kind), .unsigned(UInt64(userID)), .text(workload.namespace),
            .text(workload.name), executable?.item ?? .null,
        ]).encoded()
    }

    /// Decodes a grant. Returns nil if the message is malformed or is something else, such as a certificate request.
    package init?(canonical bytes: [UInt8]) {
        guard let (kind, fields) = try? CBORFields.decodeMessage(bytes), kind == RunAsWorkloadGrant.kind
        else {
            return nil
        }
        try? self.init(
            userID: fields.integer(0), workload: fields.workloadName(1),
            executable: fields.optionalValue(3, as: GrantedExecutable.init))
    }

    /// The reply to an accepted grant. A rejected grant gets `IssuerResponse.refused`.
    package static let taken = CBOR.array([.unsigned(kind)]).encoded()

    private static let kind: UInt64 = 1
}

package struct GrantedExecutable: Hashable, Sendable {
    /// The executable's SHA-256 digest.
    package var digest: [UInt8]
    package var interpreter: ScriptInterpreter?

    package init(digest: [UInt8], interpreter: ScriptInterpreter?) {
        self.digest = digest
        self.interpreter = interpreter
    }

    fileprivate var item: CBOR { .array([.bytes(digest), interpreter?.item ?? .null]) }

    fileprivate init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "executable", atLeast: 2)
        digest = try fields.bytes(0, count: 32)
        interpreter = try fields.optionalValue(1, as: ScriptInterpreter.init)
    }
}
