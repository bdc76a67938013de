package combine

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestWaitingRequestsShareMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sent [][]int
		release := make(chan struct{})
		q := Queue[int, int]{MaxInFlight: 1, MaxSize: 3, Timeout: time.Second, Send: func(_ context.Context, all []int) ([]int, error) {
			if sent = append(sent, all); all[0] == 0 {
				<-release
			}
			return all, nil
		}}
		leaving, leave := context.WithCancel(t.Context())
		for i := range 6 {
			go func() {
				if i == 2 {
					if _, err := q.Do(leaving, "slow", i); !errors.Is(err, context.Canceled) {
						t.Error(err)
					}
				} else if response, err := q.Do(t.Context(), "slow", i); response != i || err != nil {
					t.Error(i, response, err)
				}
			}()
			synctest.Wait()
		}
		leave()
		q.Do(t.Context(), "other", 9)
		close(release)
		synctest.Wait()
		if got := fmt.Sprint(sent); got != "[[0] [9] [1 3 4] [5]]" || len(q.lanes) != 0 {
			t.Error(got, q.lanes)
		}
	})
}

func TestAMessageWithoutAnAnswerFreesItsLane(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := Queue[int, int]{MaxInFlight: 1, MaxSize: 3, Timeout: time.Second, Send: func(ctx context.Context, all []int) ([]int, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}}
		first, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		go q.Do(first, "", 0)
		synctest.Wait()
		_, err := q.Do(t.Context(), "", 1)
		if synctest.Wait(); !errors.Is(err, context.DeadlineExceeded) || len(q.lanes) != 0 {
			t.Error(err, q.lanes)
		}
	})
}

func TestMissingAnswersAreAnError(t *testing.T) {
	q := Queue[int, int]{MaxInFlight: 1, Send: func(context.Context, []int) ([]int, error) { return nil, nil }}
	if _, err := q.Do(t.Context(), "", 1); err == nil {
		t.Error("no error")
	}
}
