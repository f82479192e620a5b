package geminga

import (
	"bytes"
	"fmt"
	"io"
	"sync"

	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"

	pb "geminga.io/sdks/go/gemingav1"
)

// Compression is how a producer compresses its batches. Consumers read all kinds.
type Compression int

const (
	// Uncompressed is the default.
	Uncompressed Compression = iota
	// LZ4 is cheap.
	LZ4
	// Zstd is smaller, and dearer.
	Zstd
)

// batchBytesMax is the largest batch that a server delivers, and that is decoded here.
const batchBytesMax = 17 << 20

// Used on whole buffers only, where they start no goroutines.
var (
	zstdEncoder = sync.OnceValues(func() (*zstd.Encoder, error) {
		return zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(1<<20), zstd.WithEncoderCRC(false))
	})
	zstdDecoder = sync.OnceValues(func() (*zstd.Decoder, error) {
		return zstd.NewReader(nil, zstd.WithDecodeAllCapLimit(true), zstd.WithDecoderMaxMemory(8<<20))
	})
	lz4Writers = sync.Pool{New: func() any { return lz4.NewWriter(nil) }}
	lz4Readers = sync.Pool{New: func() any { return lz4.NewReader(nil) }}
)

// compress returns the plain payload where compression gains nothing.
func compress(plain []byte, how Compression) (pb.Codec, []byte) {
	switch how {
	case LZ4:
		writer := lz4Writers.Get().(*lz4.Writer)
		defer lz4Writers.Put(writer)
		packed := bytes.NewBuffer(make([]byte, 0, len(plain)/2))
		writer.Reset(packed)
		defer writer.Reset(nil)
		if writer.Apply(lz4.BlockSizeOption(lz4.Block64Kb), lz4.ChecksumOption(false)) != nil {
			break
		}
		if _, err := writer.Write(plain); err == nil && writer.Close() == nil && packed.Len() < len(plain) {
			return pb.Codec_CODEC_LZ4, packed.Bytes()
		}
	case Zstd:
		if encoder, err := zstdEncoder(); err == nil {
			if packed := encoder.EncodeAll(plain, make([]byte, 0, len(plain)/2)); len(packed) < len(plain) {
				return pb.Codec_CODEC_ZSTD, packed
			}
		}
	}
	return pb.Codec_CODEC_UNSPECIFIED, plain
}

// decompress stops at the declared size, whatever the payload would unfold to.
func decompress(codec pb.Codec, declared uint32, payload []byte) (plain []byte, err error) {
	if size := max(uint64(declared), uint64(len(payload))); size > batchBytesMax {
		return nil, fmt.Errorf("%d bytes are more than a batch may have", size)
	}
	switch codec {
	case pb.Codec_CODEC_UNSPECIFIED:
		plain = payload
	case pb.Codec_CODEC_LZ4:
		plain, err = readLZ4(payload, declared)
	case pb.Codec_CODEC_ZSTD:
		var decoder *zstd.Decoder
		if decoder, err = zstdDecoder(); err == nil {
			plain, err = decoder.DecodeAll(payload, make([]byte, 0, declared))
		}
	default:
		err = fmt.Errorf("codec %d is not supported by this client", codec)
	}
	if err == nil && len(plain) != int(declared) {
		err = fmt.Errorf("the batch does not have the %d bytes it declares", declared)
	}
	return plain, err
}

func readLZ4(payload []byte, declared uint32) ([]byte, error) {
	reader := lz4Readers.Get().(*lz4.Reader)
	defer lz4Readers.Put(reader)
	reader.Reset(bytes.NewReader(payload))
	defer reader.Reset(nil)
	plain := make([]byte, declared+1) // one more shows a payload that is longer
	n, err := io.ReadFull(reader, plain)
	if n == int(declared) && (err == io.EOF || err == io.ErrUnexpectedEOF) {
		err = nil
	}
	return plain[:n], err
}
