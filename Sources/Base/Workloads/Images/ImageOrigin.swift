// The version that an ordered image belongs to. A host of another processor runs that version's image for its own platform.

import Primitives

package struct ImageOrigin: Hashable, Sendable {
    /// Of the ordered image, as images have it: `amd64`.
    package var architecture: String
    /// The digest that the tag had in its registry; empty for an image that was built or imported.
    package var index: String
    /// The architectures for which the registry has that version.
    package var platforms: [String]

    package init(of image: StoredImage) {
        architecture = image.architecture
        index = image.index
        platforms = image.platforms
    }

    /// Whether a host of this architecture needs another image than the ordered one, and can have it.
    package func hasOtherImage(for own: String) -> Bool { architecture != own && platforms.contains(own) }

    var item: CBOR { .array([.text(architecture), .text(index), .texts(platforms)]) }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "image's origin", atLeast: 3)
        architecture = try fields.text(0)
        index = try fields.text(1)
        platforms = try fields.texts(2)
        try fields.require(index.isEmpty || ImageName.isDigest(index))
    }
}
