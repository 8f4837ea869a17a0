// Describes the multi-platform image index (manifest list) in the registry from which a deployed image came. A host with a
// different CPU architecture runs the image that the index lists for the host's own platform.

import Primitives

package struct MultiPlatformImageInfo: Hashable, Sendable {
    /// The CPU architecture of the deployment order's image, as images name it, such as `amd64`.
    package var architecture: String
    /// The digest that the image's tag resolved to in the registry, which is normally that of a multi-platform index. Empty for
    /// an image that was built or imported.
    package var index: String
    /// The architectures that the multi-platform index lists. Empty if the image has no such index.
    package var platforms: [String]

    package init(of image: StoredImage) {
        architecture = image.architecture
        index = image.index
        platforms = image.platforms
    }

    /// Returns whether a host of the given architecture needs a different image than the one in the deployment order, and the
    /// registry has such an image.
    package func hasVariant(forArchitecture own: String) -> Bool {
        architecture != own && platforms.contains(own)
    }

    var item: CBOR { .array([.text(architecture), .text(index), .texts(platforms)]) }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "image's origin", atLeast: 3)
        architecture = try fields.text(0)
        index = try fields.text(1)
        platforms = try fields.texts(2)
        try fields.require(index.isEmpty || ContainerImageName.isDigest(index))
    }
}
