/// The error type of a structure that is decoded as `VersionedCBORFields`. Every such structure can fail in these four ways.
package protocol VersionedFieldsDecodingError: Error {
    static func malformed(_ error: CBORError) -> Self
    /// A field is missing, has the wrong type or an invalid value, or exceeds its limit.
    static func invalid(field: String) -> Self
    static func unknownCriticalField(_ key: UInt64) -> Self
    static func needsReader(version: UInt64) -> Self
}

extension VersionedFieldsDecodingError {
    package init(_ error: CBORError) {
        if case .unexpected(let field) = error {
            self = .invalid(field: field)
        } else {
            self = .malformed(error)
        }
    }

    package init(_ refusal: VersionedCBORFields.DecodingFailure) {
        switch refusal {
        case .needsReader(let version): self = .needsReader(version: version)
        case .unknownCriticalField(let key): self = .unknownCriticalField(key)
        case .malformed(let error): self = Self(error)
        }
    }
}
