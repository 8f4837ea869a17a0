/// The release that all programs of one installation belong to.
package enum Release {
    /// Between releases, this is the version of the last release followed by `+dev`, which dpkg sorts between the two releases.
    package static let version = "0.4.0+dev"
}
