package statemachine

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"

	"raftlog.io/sdk/go/raftlogv1"
)

const pieceBytes = 512 << 10

func (s *service) Snapshot(_ *raftlogv1.StateMachineSnapshotRequest, stream raftlogv1.StateMachine_SnapshotServer) error {
	s.mu.Lock()
	index := s.position.Index
	write, err := s.machine.Snapshot()
	s.mu.Unlock()
	if err != nil {
		return failed(err)
	}
	// The function is called also if this fails, because it may have to release its copy.
	sent := stream.Send(&raftlogv1.StateMachineSnapshotResponse{AppliedIndex: index})
	pieces := bufio.NewWriterSize(pieceWriter{stream}, pieceBytes)
	if err := cmp.Or(sent, write(pieces), pieces.Flush()); err != nil {
		return failed(err)
	}
	return nil
}

// A pieceWriter sends a snapshot as fast as the replicator reads it.
type pieceWriter struct {
	stream raftlogv1.StateMachine_SnapshotServer
}

func (w pieceWriter) Write(data []byte) (written int, err error) {
	for piece := range slices.Chunk(data, pieceBytes) {
		// gRPC may keep the message, and the caller may reuse the data.
		if err := w.stream.Send(&raftlogv1.StateMachineSnapshotResponse{Data: bytes.Clone(piece)}); err != nil {
			return written, fmt.Errorf("the replicator no longer reads the snapshot: %w", err)
		}
		written += len(piece)
	}
	return written, nil
}

func (s *service) Restore(stream raftlogv1.StateMachine_RestoreServer) error {
	request, err := stream.Recv()
	if err != nil && err != io.EOF {
		return err
	}
	header := request.GetHeader()
	if header.GetAppliedIndex() == 0 || header.GetClusterId() == 0 {
		return violation("the first message of Restore must be a header with an applied_index and a cluster_id")
	}
	position := Position{Index: header.GetAppliedIndex(), Cluster: header.GetClusterId()}
	if err := s.restore(position, &pieceReader{stream: stream, missing: header.GetSize()}); err != nil {
		return failed(err)
	}
	return stream.SendAndClose(&raftlogv1.RestoreResponse{})
}

func (s *service) restore(position Position, snapshot io.Reader) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	// Batches that are still on their way belong to the state before the restore.
	s.stream++
	restoring := s.machine.Restore(position, snapshot)
	now, err := s.machine.Position()
	if err == nil {
		s.position = now
	}
	if err := cmp.Or(restoring, err); err != nil {
		return err
	}
	// The machine may have stopped reading before the end.
	if _, err := io.Copy(io.Discard, snapshot); err != nil {
		return err
	}
	if now != position {
		return fmt.Errorf("after a restore to the position %+v, the state machine reports %+v: store the position in Restore", position, now)
	}
	return nil
}

// A pieceReader reaches its end only if all of a snapshot has arrived.
type pieceReader struct {
	stream raftlogv1.StateMachine_RestoreServer
	piece  []byte
	// missing is the number of bytes that have not arrived.
	missing uint64
	err     error
}

func (r *pieceReader) Read(buffer []byte) (int, error) {
	for len(r.piece) == 0 && r.err == nil {
		r.piece, r.err = r.next()
	}
	count := copy(buffer, r.piece)
	r.piece = r.piece[count:]
	return count, r.err
}

func (r *pieceReader) next() ([]byte, error) {
	if r.missing == 0 {
		return nil, io.EOF
	}
	request, err := r.stream.Recv()
	if err != nil || request.GetHeader() != nil {
		// Neither io.EOF nor io.ErrUnexpectedEOF, which some decoders take for a regular end.
		return nil, errors.New("the snapshot ended before its announced size")
	}
	piece := request.GetData()
	if uint64(len(piece)) > r.missing {
		return nil, errors.New("the snapshot is longer than its announced size")
	}
	r.missing -= uint64(len(piece))
	return piece, nil
}
