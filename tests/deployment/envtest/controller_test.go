package envtest_test

import (
	"context"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/config"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	metrics "sigs.k8s.io/controller-runtime/pkg/metrics/server"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
)

const finalizer = "example.org/widget"

func newWidget() *unstructured.Unstructured {
	return &unstructured.Unstructured{Object: map[string]any{"apiVersion": "example.org/v1", "kind": "Widget"}}
}

// reconciler holds a finalizer on each widget, and reports the generation that it has seen.
type reconciler struct{ client.Client }

func (r reconciler) Reconcile(ctx context.Context, request reconcile.Request) (reconcile.Result, error) {
	widget := newWidget()
	if err := r.Get(ctx, request.NamespacedName, widget); err != nil {
		return reconcile.Result{}, client.IgnoreNotFound(err)
	}
	if widget.GetDeletionTimestamp() != nil {
		controllerutil.RemoveFinalizer(widget, finalizer)
		return reconcile.Result{}, r.Update(ctx, widget)
	}
	if controllerutil.AddFinalizer(widget, finalizer) {
		return reconcile.Result{}, r.Update(ctx, widget)
	}
	widget.Object["status"] = map[string]any{"observedGeneration": widget.GetGeneration()}
	return reconcile.Result{}, r.Status().Update(ctx, widget)
}

// startController runs the reconciler, behind a leader election, until the test ends.
func startController(t *testing.T, server *rest.Config) {
	controllers, err := manager.New(server, manager.Options{
		LeaderElection:          true,
		LeaderElectionID:        "widgets",
		LeaderElectionNamespace: "default",
		Metrics:                 metrics.Options{BindAddress: "0"},
		// With -test.count, one process registers the name several times.
		Controller: config.Controller{SkipNameValidation: new(true)},
	})
	must(t, err)
	must(t, builder.ControllerManagedBy(controllers).For(newWidget()).Complete(reconciler{controllers.GetClient()}))
	stopped := make(chan error)
	go func() { stopped <- controllers.Start(t.Context()) }()
	t.Cleanup(func() { must(t, <-stopped) })
}

func eventually(t *testing.T, condition wait.ConditionWithContextFunc) {
	t.Helper()
	must(t, wait.PollUntilContextTimeout(t.Context(), 20*time.Millisecond, time.Minute, true, condition))
}

func TestAControllerFollowsACustomResourceThroughItsLife(t *testing.T) {
	environment := newEnvironment()
	environment.CRDDirectoryPaths = []string{"widgets.yaml"}
	api := start(t, environment)
	if !isKvorum(t, environment.ControlPlane.Etcd) {
		t.Fatalf("envtest has started %s, which is not kvorum", environment.ControlPlane.Etcd.Path)
	}
	startController(t, environment.Config)

	widget := newWidget()
	widget.SetNamespace("default")
	widget.SetName("one")
	key := client.ObjectKeyFromObject(widget)
	hasObserved := func(expected int64) wait.ConditionWithContextFunc {
		return func(ctx context.Context) (bool, error) {
			if err := api.Get(ctx, key, widget); err != nil {
				return false, err
			}
			generation, _, err := unstructured.NestedInt64(widget.Object, "status", "observedGeneration")
			return generation == expected, err
		}
	}
	must(t, api.Create(t.Context(), widget))
	eventually(t, hasObserved(1))

	stale := widget.DeepCopy()
	widget.Object["spec"] = map[string]any{"colour": "red"}
	must(t, api.Update(t.Context(), widget))
	eventually(t, hasObserved(2))
	if err := api.Update(t.Context(), stale); !errors.IsConflict(err) {
		t.Fatalf("a stale update returned %v, not a conflict", err)
	}

	must(t, api.Delete(t.Context(), widget))
	eventually(t, func(ctx context.Context) (bool, error) {
		err := api.Get(ctx, key, widget)
		return errors.IsNotFound(err), client.IgnoreNotFound(err)
	})
}
