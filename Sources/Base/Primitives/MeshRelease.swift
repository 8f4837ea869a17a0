/// The release that all programs of one installation belong to.
package enum MeshRelease {
    /// The version of mesh. Between releases, it is the last release's version followed by `+dev`, which dpkg sorts before the
    /// next release.
    package static let version = "0.4.0+dev"
}
